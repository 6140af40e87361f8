package recipes

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

func TestRestartANode(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoInit: true})
	m := openRecipe(t, c, "Restart a node")
	initClusterInSQL(m)

	config := openRecipe(t, c, "Change PostgreSQL's settings")
	c.WaitOnline()
	refusedSettingsChangeNothing(config)

	load := startRestartLoad(m)
	config.next()
	require.Equal(t, []int{1, 2, 3}, pendingRestart(m))
	require.Contains(t, m.next(), "node 3 is drained")
	require.Equal(t, []int{1, 2}, pendingRestart(m))
	for _, id := range []string{"1", "2"} {
		load.awaitCommits()
		block := strings.NewReplacer("drain 3", "drain "+id, "db3", "db"+id).Replace(m.blocks[0])
		out := m.sh(block + "mtmctl config show max_connections")
		require.NotContains(t, out, "warning: ")
		require.Regexp(t, "max_connections +"+id+" +400", out)
	}
	require.Empty(t, pendingRestart(m))
	require.Regexp(t, "(?s)3 +64MB +node.*3 +16MB +cluster", config.next())
	require.Contains(t, m.next(), "node 2 is online")
	load.finish(c.Node(2))

	drainWaitsForOpenTransactions(m)
	drainKeepsTheMajority(m)
	dryRunsChangeNothing(m)
	settingsReachAnAbsentNode(m)
	changesByHandAreNamed(m)
	m.verify()
}

// One of two drains when its mtmd is stopped, and the other goes on by the referee's grant.
func TestDrainOnStopWithAReferee(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Nodes: 2, Referee: true, NoInit: true, MtmdSettings: []string{`drain_on_stop="20s"`}})
	m := openShell(t, c)
	m.sh(`psql -h db2 -p 5433 -c "SELECT mtm.init_cluster('db2:7433', '{db1:7433}')"`)
	awaitReferee := func(node string) {
		require.Eventually(t, func() bool { _, code := m.try("mtmctl drain --dry-run " + node); return code == 0 }, time.Minute, 100*time.Millisecond)
	}
	load := startRestartLoad(m)
	awaitReferee("1")
	m.sh("# on db1\nsystemctl restart mtmd\nmtmctl wait online")
	load.awaitCommits()
	awaitReferee("2")
	require.NotContains(t, m.sh("mtmctl drain 2"), "warning")
	load.awaitCommits()
	m.sh("mtmctl drain 2 --undo")
	load.finish(c.Node(2))

	require.NoError(t, c.Dev().StopNode(t.Context(), 0, devcluster.Referee))
	require.Eventually(t, func() bool {
		out, code := m.try("mtmctl drain 1 --dry-run")
		return code == 4 && strings.Contains(out, "does not reach the referee")
	}, time.Minute, 100*time.Millisecond)
	m.verify()
}

func requireSQLState(t *testing.T, err error, code, text string) {
	t.Helper()
	var pg *pgconn.PgError
	require.ErrorAs(t, err, &pg)
	require.Equal(t, code, pg.Code, pg.Message)
	require.Contains(t, pg.Message+pg.Detail, text)
}

// initClusterInSQL makes a cluster of three nodes that wait for one.
func initClusterInSQL(m *recipe) {
	t, ctx := m.t, m.t.Context()
	nodes := m.c.Dev().Info(ctx).Nodes
	call := fmt.Sprintf("SELECT mtm.init_cluster('%s', ARRAY['3=%s', '%s'])", nodes[0].Peer, nodes[2].Peer, nodes[1].Peer)
	m.sh(`psql -h db1 -p 5432 -c 'CREATE ROLE plain LOGIN'; psql -h db2 -p 5432 -c 'CREATE TABLE in_the_way ()'`)
	out, _ := m.try(`psql -h db1 -p 5433 -U plain -c "` + call + `"`)
	require.Contains(t, out, "only superusers")
	out, _ = m.try(`psql -h db1 -p 5433 -c "SELECT mtm.init_cluster('host=db1 password=secret', '{}')"`)
	require.Contains(t, out, "id=host:port")
	require.NotContains(t, out, "secret")

	conn := m.c.Node(1).Connect()
	_, err := conn.Prepare(ctx, "init", call)
	require.NoError(t, err)
	_, err = conn.Exec(ctx, "init")
	requireSQLState(t, err, "55000", "prerequisite")
	m.sh(`psql -h db1 -p 5432 -c 'DROP ROLE plain'; psql -h db2 -p 5432 -c 'DROP TABLE in_the_way'`)
	_, err = conn.Exec(ctx, "init")
	require.NoError(t, err)
	var members []int
	require.NoError(t, conn.QueryRow(ctx, "SELECT gen_configured FROM mtm.status()").Scan(&members))
	require.Equal(t, []int{1, 2, 3}, members)
	_, err = conn.Exec(ctx, call)
	requireSQLState(t, err, "42710", "belongs to a cluster already")
	require.NoError(t, conn.Close(ctx))
}

func healthOf(t *testing.T, n *testcluster.Node) int {
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, n.HTTP()+"/healthz", nil)
	require.NoError(t, err)
	resp, err := http.DefaultClient.Do(req)
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())
	return resp.StatusCode
}

// drainWaitsForOpenTransactions leaves node 3 drained.
func drainWaitsForOpenTransactions(m *recipe) {
	t, ctx, n := m.t, m.t.Context(), m.c.Node(3)
	open := func(more, sql string) *pgx.Conn {
		conn, err := pgx.Connect(ctx, multiHost(m, 3)+" "+more)
		require.NoError(t, err)
		t.Cleanup(func() { _ = conn.Close(ctx) })
		_, err = conn.Exec(ctx, sql)
		require.NoError(t, err)
		return conn
	}
	awaitEnd := func(conn *pgx.Conn, text string) {
		_, err := conn.WaitForNotification(ctx)
		requireSQLState(t, err, "57P01", text)
	}
	const routed, elsewhere = "options='-c mtm.route=leader'", "dbname=template1"
	m.sh("mtmctl wait online; mtmctl switchover 1")
	idle := []*pgx.Conn{open("", "SELECT"), open(routed, "SELECT"), open(elsewhere, "SELECT")}
	busy := []*pgx.Conn{open("", "BEGIN; INSERT INTO work VALUES (-1, 1)"), open(routed, "BEGIN; INSERT INTO work VALUES (-1, 2)"), open(elsewhere, "BEGIN")}
	late, operator := open("", "BEGIN; INSERT INTO work VALUES (-1, 3)"), open("application_name=mtm_admin", "SELECT")
	require.Contains(t, m.sh("mtmctl drain 3 --dry-run"), "would drain node 3")
	require.Equal(t, http.StatusOK, healthOf(t, n))

	m.sh("mtmctl drain 3 --timeout 10min >/dev/null 2>&1 & echo $! >drain.pid")
	for _, conn := range idle {
		awaitEnd(conn, "No transaction was open")
	}
	m.sh("kill -9 $(cat drain.pid)") // the drain goes on
	require.Equal(t, http.StatusServiceUnavailable, healthOf(t, n))
	_, err := n.ConnectErr(ctx)
	requireSQLState(t, err, "57P03", "drained")
	require.Equal(t, "1\n", m.sh(`psql "`+multiHost(m, 3)+`" -Atc 'SELECT my_node_id FROM mtm.status()'`))
	for _, conn := range busy {
		_, err := conn.Exec(ctx, "COMMIT")
		require.NoError(t, err)
		awaitEnd(conn, "No transaction was open")
	}

	out := m.sh("mtmctl drain 3 --timeout 0 --output json 2>/dev/null")
	require.Contains(t, out, `"drained":true`)
	require.NotContains(t, out, `"interrupted":0`) // sessions that are still closing count too
	awaitEnd(late, "administrator command")
	_, err = operator.Exec(ctx, "SELECT mtm.status()")
	require.NoError(t, err)
	require.Equal(t, "1\n2\n", m.sh(`psql -h db1 -p 5433 -Atc 'SELECT n FROM work WHERE client = -1 ORDER BY n'`))
}

// drainKeepsTheMajority begins with node 3 drained.
func drainKeepsTheMajority(m *recipe) {
	refused := func(command string, code int, text string) {
		out, got := m.try(command)
		require.Equal(m.t, code, got, out)
		require.Contains(m.t, out, text)
	}
	refused("mtmctl drain 1", 4, "nodes {3} are drained")
	refused("mtmctl drain 1 --force", 7, "--yes")
	require.Equal(m.t, http.StatusOK, healthOf(m.t, m.c.Node(1)))
	require.Contains(m.t, m.sh("mtmctl drain 1 --force --yes"), "warning: the cluster commits nothing")
	m.sh("mtmctl drain 1 --undo; mtmctl drain 3 --undo; mtmctl drain 3 --undo; mtmctl wait online; mtmctl pause")
	refused("mtmctl drain 1", 4, "paused")
	m.sh("mtmctl resume; psql -h db1 -p 5433 -c 'INSERT INTO work VALUES (-1, 4)'")
}

func dryRunsChangeNothing(m *recipe) {
	m.sh("mtmctl switchover 1")
	commands := []string{"pause", "resume", "switchover", "cluster-locks off"}
	for _, dev := range []string{"kill --node 1", "freeze --node 1", "stop --all", "partition --sides 1/2,3", "slow --link 1-2 --delay 9s", "add-node", "destroy"} {
		commands = append(commands, "devcluster "+dev)
	}
	for _, command := range commands {
		require.Contains(m.t, m.sh("mtmctl "+command+" --dry-run --output json --dev "+m.c.Dev().Dir()), `{"dry_run":true,"action":"`)
	}
	status := m.sh("mtmctl status --output json")
	require.NotContains(m.t, status, `"leader":2`)
	require.NotContains(m.t, status, `"paused":true`)
	require.NotContains(m.t, status, `"cluster_locks":false`)
	require.Len(m.t, m.c.Nodes(), 3)
	require.Contains(m.t, m.sh("mtmctl devcluster heal --output json --dir "+m.c.Dev().Dir()), `"done":true`)
}
