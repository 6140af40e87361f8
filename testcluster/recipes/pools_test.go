package recipes

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// privateLoopback returns a loopback address whose ports are free.
func privateLoopback() string {
	return fmt.Sprintf("127.%d.%d.%d", 1+rand.IntN(250), rand.IntN(250), 10+rand.IntN(240))
}

// write puts a file into the working directory, and returns its path.
func (m *recipe) write(name, text string) string {
	path := filepath.Join(m.dir, name)
	require.NoError(m.t, os.WriteFile(path, []byte(text), 0o644))
	return path
}

// serve runs a program that make test-long provides, until the test ends.
func (m *recipe) serve(name string, args ...string) {
	if _, err := exec.LookPath(name); err != nil && os.Getenv("CI") == "" {
		m.t.Skip(err)
	}
	var log strings.Builder
	cmd := exec.CommandContext(m.t.Context(), name, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = m.dir, &log, &log, time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	require.NoError(m.t, cmd.Start())
	m.t.Cleanup(func() {
		_ = cmd.Wait()
		m.t.Logf("%s:\n%s", name, &log)
	})
}

// eventually repeats check until it passes.
func eventually(t *testing.T, check func(t *assert.CollectT)) {
	t.Helper()
	require.EventuallyWithT(t, check, 2*time.Minute, 200*time.Millisecond)
}

// startPooler runs HAProxy and PgBouncer with the files of balancers.md, in which only addresses, ports and paths are changed.
func startPooler(m *recipe, address string) (url string) {
	local := []string{
		"bind :", "bind " + address + ":", "send-proxy-v2", "send-proxy-v2 source " + address,
		"10.0.0.5", address, "127.0.0.1", address, "/etc/pgbouncer", m.dir,
	}
	for _, n := range m.c.Nodes() {
		local = append(local, fmt.Sprintf("db%d:5433", n.ID), fmt.Sprintf("127.0.0.1:%s port %s", m.port(n.URL()), m.port(n.HTTP())))
	}
	localize := strings.NewReplacer(local...).Replace
	m.serve("haproxy", "-db", "-f", m.write("haproxy.cfg", localize(blocksOf(m.t, "balancers.md", "text")["HAProxy"][0])))
	m.write("userlist.txt", `"app" "its own"`+"\n")
	ini := localize(blocksOf(m.t, "balancers.md", "ini")["PgBouncer"][0]) + "unix_socket_dir =\n"
	if os.Getuid() == 0 {
		ini += "user = postgres\n"
	}
	m.serve("pgbouncer", m.write("pgbouncer.ini", ini))
	return "host=" + address + " port=6432 dbname=shop user=app password='its own' sslmode=disable default_query_exec_mode=simple_protocol"
}

// nodesOfPool commits six transactions that are open at once, and so use all connections of the pool. It returns their nodes.
func nodesOfPool(ctx context.Context, t require.TestingT, url string) map[int]bool {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	nodes := map[int]bool{}
	var open []pgx.Tx
	for range 6 {
		conn, err := pgx.Connect(ctx, url)
		require.NoError(t, err)
		defer func() { _ = conn.Close(ctx) }()
		tx, err := conn.Begin(ctx)
		require.NoError(t, err)
		var node int
		require.NoError(t, tx.QueryRow(ctx, "INSERT INTO visits SELECT my_node_id FROM mtm.status() RETURNING node").Scan(&node))
		nodes[node], open = true, append(open, tx)
	}
	for _, tx := range open {
		require.NoError(t, tx.Commit(ctx))
	}
	return nodes
}

func TestPoolsLeaveAnExcludedNode(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	balancer := privateLoopback()
	c := startShop(t, testcluster.Options{
		HBA: []string{"host all app 127.0.0.1/32 scram-sha-256"}, MtmdSettings: []string{fmt.Sprintf("proxy_from=%q", balancer)},
	})
	m := openShell(t, c)
	c.Node(1).Psql("CREATE ROLE app LOGIN PASSWORD 'its own'; CREATE TABLE visits (node int); GRANT ALL ON visits TO app")
	pooler := startPooler(m, balancer)
	eventually(t, func(ct *assert.CollectT) { require.Len(ct, nodesOfPool(t.Context(), ct, pooler), 3) })
	driver, direct := c.Node(3).Connect(), c.Node(3).ConnectPg()

	c.Partition("1,2/3")
	awaitMembers(c, 1, 2)
	eventually(t, func(ct *assert.CollectT) { // the pooler's clients are idle, so none of them takes an error to heal the pool
		var left int
		require.NoError(ct, direct.QueryRow(t.Context(), "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app'").Scan(&left))
		require.Zero(ct, left)
	})
	require.Equal(t, map[int]bool{1: true, 2: true}, nodesOfPool(t.Context(), t, pooler))
	requireSQLState(t, driver.Ping(t.Context()), "57P03", "terminating connection")
	require.Equal(t, "isolated", c.AsOperator().Node(3).Psql("SELECT status FROM mtm.status()"))
	require.NotEqual(t, "0", m.ask("'host=db3 port=5433 application_name=mtm_admin'", "SELECT count(*) FROM visits"))

	c.Heal()
	c.WaitOnline()
	c.RequireEqual()
}
