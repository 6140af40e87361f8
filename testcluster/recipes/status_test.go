package recipes

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/admin/overview"
	"mtm/internal/network/cert"
	"mtm/testcluster"
)

// awaitOutput repeats a command until it exits with code and its output matches pattern.
func (m *recipe) awaitOutput(command string, code int, pattern string) string {
	m.t.Helper()
	want, deadline := regexp.MustCompile(pattern), time.Now().Add(2*time.Minute)
	again := time.NewTicker(200 * time.Millisecond)
	defer again.Stop()
	for {
		out, got := m.try(command)
		if got == code && want.MatchString(out) {
			return out
		}
		require.True(m.t, time.Now().Before(deadline), "%s: want exit code %d and %q, got %d:\n%s", command, code, pattern, got, out)
		<-again.C
	}
}

func TestSeeWaitAndMonitor(t *testing.T) {
	t.Parallel()
	faults := t.TempDir()
	c := testcluster.Start(t, testcluster.Options{})
	c.Node(1).Psql("CREATE TABLE t (k int PRIMARY KEY); INSERT INTO t VALUES (1)")
	for _, step := range []struct {
		name string
		run  func(*testing.T, *testcluster.Cluster)
	}{
		{"see", seeTheState}, {"wait", waitForAState}, {"monitor", monitorTheCluster}, {"start without PostgreSQL", startWithoutPostgres},
		{"cut link", cutLink}, {"full disk", func(t *testing.T, c *testcluster.Cluster) { fullDisk(t, c, faults) }},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.run(t, c.For(t)) }) {
			return
		}
	}
}

func seeTheState(t *testing.T, c *testcluster.Cluster) {
	m := openRecipe(t, c, "See the state of the cluster")
	m.replace(" shop -c", " -c")
	m.sh("mtmctl wait online")
	m.next()
	m.awaitOutput(m.blocks[0], 0, `(?m)^3 +online +\S+ +\d+ +1,2,3 +1,2,3 +\S+ +1\d\S* +0 +now$`)
	m.tryNext() // on a busy machine a probe may take too long
	m.awaitOutput(m.blocks[1], 0, `(?m)^2 +\S+ +\d+ ms +- +\d+ ms$`)
	m.awaitOutput(`psql -h db1 -p 5433 -c "TABLE mtm.events"`, 0, "members 1,2,3")
	m.tryNext()
	m.awaitOutput(m.blocks[2], 0, `(?s)2 +notice +status +status: online.*notice +\| generation \d+: members 1,2,3`)

	var status struct {
		Nodes []struct {
			ID int `json:"node_id"`
		} `json:"nodes"`
		Overview overview.Overview `json:"overview"`
	}
	settled := m.awaitOutput("mtmctl status --node 1=db1:7433 --output json", 0, `("serving":true.*){3}"warnings":\[\]`)
	require.NoError(t, json.Unmarshal([]byte(settled), &status))
	require.Len(t, status.Nodes, 1, "only the specified node")
	require.Equal(t, []int{1, 2, 3}, status.Overview.Serving(), "the others are found")
	require.Len(t, status.Overview.Links, 6)
	require.Equal(t, "prepare", status.Overview.Nodes[0].Latency[0].Name)
	m.verify()
}

func waitForAState(t *testing.T, c *testcluster.Cluster) {
	m := openRecipe(t, c, "Wait for a state")
	m.next()
	c.Node(1).Psql("INSERT INTO t VALUES (2)")
	m.awaitOutput("mtmctl status", 0, `\n3 +disabled .* down (?s:.*)\nwarning:\nnode 3: PostgreSQL is unavailable.*\n  hint: .*\n$`) // and no other
	m.awaitOutput("mtmctl check", 1, `^MTM WARNING - 2 of 3 nodes serve; node 3: PostgreSQL is unavailable.* \| serving=2;`)
	m.awaitOutput("mtmctl wait online --timeout 1s", 8, "timed out after 1s: node 3 has status disabled; PostgreSQL is unavailable")
	require.Equal(t, "mtm_postgres_up 0\n"+`mtm_problem{code="postgres_down",severity="warning"} 1`+"\n",
		m.sh("curl -fsS http://db3:8433/metrics | grep '^mtm_.*postgres_'"))
	m.next()
	require.Equal(t, "2", c.Node(3).Psql("SELECT count(*) FROM t"))
	m.verify()
}

func monitorTheCluster(t *testing.T, c *testcluster.Cluster) {
	m := openRecipe(t, c, "Monitor the cluster")
	m.replace("127.0.0.1:8433", strings.TrimPrefix(c.Node(1).HTTP(), "http://"))
	m.tryNext() // on a busy machine the generation may just be changing
	m.awaitOutput(m.blocks[0], 0, `^MTM OK - 3 of 3 nodes serve \| serving=3;3:;1:;0;3 generation=\d+ lag=0B;;;0 in_doubt=0;0;;0\n(.*\[old_postgresql\]\n)*$`)
	metrics := m.next()
	manual, err := os.ReadFile("../../docs/metrics.md")
	require.NoError(t, err)
	rows := regexp.MustCompile("(?m)^\\| `(mtm_\\w+)` \\|").FindAllStringSubmatch(string(manual), -1)
	require.NotEmpty(t, rows)
	for _, row := range rows {
		if row[1] != "mtm_problem" && row[1] != "mtm_referee_reachable" {
			require.Contains(t, metrics, "\n"+row[1])
		}
	}
	m.sh("mtmctl pause")
	m.awaitOutput("mtmctl check", 1, "elections are paused on nodes 1,2,3")
	m.sh("mtmctl resume")
	m.verify()
}

// startWithoutPostgres also shows that events outlast a restart and a crash of PostgreSQL.
func startWithoutPostgres(t *testing.T, c *testcluster.Cluster) {
	m := openShell(t, c)
	c.Node(3).StopMtmd()
	c.Node(3).KillPostgres()
	m.awaitOutput("mtmctl status", 3, `(?m)^3 +unreachable .* (now|\d+ s ago)$(?s:.*)^node 3: mtmd was stopped \d+ s ago`)
	c.Node(3).LaunchMtmd()
	m.awaitOutput("mtmctl status", 0, "node 3: PostgreSQL is unavailable")
	const history = `(?s)started.*PostgreSQL is unavailable.*PostgreSQL is back.*mtmd stopped.*started.*waiting for PostgreSQL`
	m.awaitOutput("mtmctl events --of 3 --kind mtmd,postgres", 0, history)
	c.Node(3).StartPostgres()
	m.sh("mtmctl wait online")
	m.awaitOutput(`psql -h db3 -p 5433 -c "TABLE mtm.events"`, 0, history)
}

func cutLink(t *testing.T, c *testcluster.Cluster) {
	m := openShell(t, c)
	c.Reject("1/3")
	out := m.awaitOutput("mtmctl crosscheck", 3, `(?m)^1 +\S+ +- +\d+ ms +FAILED\n2 +\S+ +\d+ ms +- +\d+ ms\n3 +\S+ +FAILED +\d+ ms +-$`)
	require.Contains(t, out, "node 1 does not reach node 3 at ")
	m.awaitOutput("mtmctl status", 0, "the link between nodes 1 and 3 is down")
	c.Heal()
	m.sh("mtmctl wait healthy")
}

func fullDisk(t *testing.T, c *testcluster.Cluster, faults string) {
	m := openShell(t, c)
	c.Node(2).StopMtmd()
	c.Node(2).StartMtmd("MTM_FAULT_DISK=" + faults)
	m.sh("mtmctl wait online")
	require.NoError(t, os.WriteFile(filepath.Join(faults, "fault"), []byte("enospc"), 0o644))
	m.try(`psql -h db2 -p 5433 -c "INSERT INTO t VALUES (3)"`) // it needs the journal
	c.Node(2).WaitMtmdGone()
	m.awaitOutput("mtmctl status --node 1=db1:7433", 0, `node 2: mtmd exited \d+ s ago: .*no space left on device`)
	m.awaitOutput("mtmctl events --kind mtmd", 3, "mtmd of node 2 exits: .*no space left on device")
	c.Node(2).StartMtmd()
	m.sh("mtmctl wait healthy")
	m.verify()
}

func TestStatusOfTwoNodesAndAReferee(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Nodes: 2, Referee: true})
	m := openShell(t, c)
	m.awaitOutput("mtmctl status", 0, `(?m)^referee +idle .* 1,2 .* now$`)
	m.sh("mtmctl wait healthy")
	m.awaitOutput("mtmctl crosscheck", 0, `TO REFEREE\n1 +\S+ +- +\d+ ms +\d+ ms\n`)

	m.sh("systemctl stop mtm-referee")
	m.awaitOutput("mtmctl check", 1, "2 of 2 nodes serve; the referee at .* does not answer")
	m.awaitOutput("mtmctl crosscheck", 3, "node 2 does not reach the referee at ")
	m.sh("systemctl start mtm-referee; mtmctl wait healthy")

	c.Node(2).StopPostgres()
	m.sh("mtmctl wait excluded 2")
	m.awaitOutput("mtmctl status", 0, `(?s)referee +granted.*node 1: it continues alone`)
	c.Node(1).Kill()
	c.Node(2).StartPostgres()
	m.awaitOutput("mtmctl check", 2, "^MTM CRITICAL - 0 of 2 nodes serve; .*node 1 holds the referee's grant")
}

func TestStatusNamesRareCauses(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	m := openShell(t, c)
	c.Node(1).Psql("CREATE TABLE t (k int PRIMARY KEY)")
	dataDir := m.dataDir(c.Node(3).Info())

	c.Node(3).StopMtmd()
	m.sh(fmt.Sprintf("cp -a %s old", dataDir))
	c.Node(3).StartMtmd()
	m.sh("mtmctl wait online")
	c.Node(3).Psql("INSERT INTO t VALUES (1)")
	c.Node(3).StopMtmd()
	m.sh(fmt.Sprintf("mv %[1]s new; mv old %[1]s", dataDir))
	c.Node(3).LaunchMtmd()
	m.awaitOutput("mtmctl check", 1, "node 3: .*is an older copy")
	c.Node(3).KillMtmd()
	m.sh(fmt.Sprintf("rm -r %[1]s; mv new %[1]s", dataDir))
	c.Node(3).StartMtmd()
	m.sh("mtmctl wait healthy")

	m.sh(`cp -a "$MTM_CERT_DIR" good; mtmctl cert init --dir other --cluster dev; mtmctl cert issue --dir other --node 3; cp other/node-3.* "$MTM_CERT_DIR"`)
	m.awaitOutput("mtmctl check", 1, "3 of 3 nodes serve; node 3: cannot load its certificate: .*unknown authority")
	m.sh(`cp good/node-3.* "$MTM_CERT_DIR"; mtmctl wait healthy`)

	other := cert.In(filepath.Join(m.dir, "other"), "node-3") // mtmd starts only if it has their authority too
	c.Node(3).StopMtmd()
	c.Node(3).LaunchMtmd("MTM_TLS_CA="+other.CA, "MTM_TLS_CERT="+other.Cert, "MTM_TLS_KEY="+other.Key)
	m.awaitOutput("mtmctl check", 1, "node 3: .*its certificate is refused .*unknown authority")
	m.awaitOutput("mtmctl crosscheck", 3, "node 1 does not reach node 3 .*its certificate is refused")
	c.Node(3).KillMtmd()
	c.Node(3).StartMtmd()
	m.sh("mtmctl wait healthy")

	m.sh("mtmctl drop-node 3")
	m.awaitOutput("mtmctl status", 0, "node 3: This node was dropped")
	c.Node(3).StopMtmd()
	m.awaitOutput("mtmctl check", 0, "^MTM OK - 2 of 2 nodes serve")
	require.Contains(t, m.sh("mtmctl events --of 1 --kind membership"), "node 3 was dropped")
	m.verify(1, 2)
}
