package scenario

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/sql/schema"
	"mtm/testcluster"
)

// stopPostmaster stops only the postmaster, so that the open sessions go on.
func stopPostmaster(t *testing.T, n *testcluster.Node) (heal func()) {
	pid := n.Info().PostgresPid
	require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
	heal = func() { _ = syscall.Kill(pid, syscall.SIGCONT) }
	t.Cleanup(heal)
	return heal
}

// rejectEverybody does so in pg_hba.conf.
func rejectEverybody(t *testing.T, n *testcluster.Node) (heal func()) {
	info := n.Info()
	file := filepath.Join(info.PgData, "pg_hba.conf")
	rules, err := os.ReadFile(file)
	require.NoError(t, err)
	use := func(text []byte) {
		require.NoError(t, os.WriteFile(file, text, 0o600))
		require.NoError(t, syscall.Kill(info.PostgresPid, syscall.SIGHUP))
	}
	use([]byte("local all all reject\nhost all all all reject\n"))
	return func() { use(rules) }
}

func healthOf(t *testing.T, n *testcluster.Node, path string) int {
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, n.HTTP()+path, nil)
	require.NoError(t, err)
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	return response.StatusCode
}

// awaitNewClient waits until a new client of n commits.
func awaitNewClient(t *testing.T, c *testcluster.Cluster, n *testcluster.Node) {
	t.Helper()
	await(t, c, fmt.Sprintf("a new client of node %d", n.ID), func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		conn, err := n.ConnectErr(ctx)
		if err != nil {
			return err
		}
		defer conn.Close(ctx) //nolint:errcheck // only the goodbye can fail
		_, err = conn.Exec(ctx, "INSERT INTO visits DEFAULT VALUES")
		return err
	})
}

func TestANodeThatTakesNoLoginIsNotHealthy(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Route: schema.RouteLeader, MtmdSettings: []string{"rejoin_delay=250ms"}})
	execAll(t, c.Node(1).Connect(), "CREATE TABLE visits (at timestamptz DEFAULT now())")
	leader := func() *testcluster.Node { return c.Node(sharedStatusOf(t, c.Node(1)).Leader) }
	after := func(n *testcluster.Node) *testcluster.Node { return c.Node(n.ID%3 + 1) }

	first := leader()
	heal := stopPostmaster(t, first)
	awaitCheck(t, c, fmt.Sprintf(`^MTM WARNING - 2 of 3 nodes serve; node %d: .*so the postmaster hangs.* \[no_login\] \|`, first.ID))
	for _, path := range []string{"/healthz", "/primary", "/replica"} {
		require.Equal(t, http.StatusServiceUnavailable, healthOf(t, first, path), path)
	}
	_, err := first.ConnectErr(t.Context())
	require.ErrorContains(t, err, "answers no login (SQLSTATE 57P03)")
	awaitNewClient(t, c, after(first))
	awaitCheck(t, c, "it is kept out because it took no login")
	heal()
	awaitCheck(t, c, "^MTM OK")

	// No node is better than another, so nothing changes, and open sessions go on.
	second, open := leader(), c.Node(1).Connect()
	execSQL(t, open, "INSERT INTO visits DEFAULT VALUES")
	generation := one[int](t, open, "SELECT gen_num FROM mtm.status()")
	heals := map[int]func(){}
	for _, n := range c.Nodes() {
		heals[n.ID] = rejectEverybody(t, n)
	}
	awaitCheck(t, c, `^MTM CRITICAL - 0 of 3 nodes serve; no node takes a login(?s:.*)pg_hba.conf rejects`)
	execSQL(t, open, "INSERT INTO visits DEFAULT VALUES")
	require.Equal(t, second.ID, leader().ID)

	// The only healthy node cannot exclude the other two, so the leader hands over without a new session.
	third := after(after(second))
	heals[third.ID]()
	awaitNewClient(t, c, third)
	require.Equal(t, third.ID, leader().ID)
	heals[second.ID]()
	heals[after(second).ID]()
	awaitCheck(t, c, "^MTM OK")
	require.Equal(t, generation, one[int](t, third.Connect(), "SELECT gen_num FROM mtm.status()"))
	c.RequireEqual()
}

func TestOneOfTwoNodesTakesNoLogin(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Nodes: 2, Referee: true, NoProxy: true, MtmdSettings: []string{"rejoin_delay=250ms"}})
	execAll(t, c.Node(1).Connect(), "CREATE TABLE visits (at timestamptz DEFAULT now())")
	holder := c.Node(1).ConnectPg()
	pid := int(holder.PgConn().PID())
	execAll(t, holder, "BEGIN READ WRITE", "LOCK pg_db_role_setting") // each login reads it
	awaitCheck(t, c, fmt.Sprintf(`node 1: its PostgreSQL takes no login: logins wait for a lock of process %d \[no_login\]`, pid))
	awaitCheck(t, c, `node 2: it continues alone`)
	awaitNewClient(t, c, c.Node(2))
	require.Contains(t, statusText(t, c), fmt.Sprintf("kill %d\n", pid))
	require.NoError(t, syscall.Kill(pid, syscall.SIGTERM))
	awaitCheck(t, c, "^MTM OK")
	c.RequireEqual()
}

// statusText is what mtmctl status prints, whatever its exit code.
func statusText(t *testing.T, c *testcluster.Cluster) string {
	out, _ := mtmctl(t, "status", "--dev", c.Dev().Dir())
	return out
}
