package scenario

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// TestLeaderAndClusterSettings shares one cluster between the setting cluster_locks and mtm.route = leader.
func TestLeaderAndClusterSettings(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, HBA: []string{"host all routed 127.0.0.1/32 scram-sha-256"}})
	t.Run("cluster_locks", func(t *testing.T) { clusterLocksSetting(t, c.For(t)) })
	t.Run("route of a role and a database", func(t *testing.T) { routeOfRoleAndDatabase(t, c.For(t)) })
	t.Run("trust is not lent", func(t *testing.T) { trustIsNotLent(t, c.For(t)) })
	t.Run("cancel", func(t *testing.T) { routedCancel(t, c.For(t)) })
	t.Run("pgbench without retries", func(t *testing.T) { routedPgbench(t, c.For(t)) })
	t.Run("switchover", func(t *testing.T) { switchover(t, c.For(t)) })
	t.Run("the leader is killed", func(t *testing.T) { leaderIsKilled(t, c.For(t)) })
	t.Run("an added node has the settings", func(t *testing.T) { addedNodeHasTheSettings(t, c.For(t)) })
}

// sharedStatus is what a node's status says of the whole cluster.
type sharedStatus struct {
	ClusterLocks bool `json:"cluster_locks"`
	Leader       int  `json:"leader"`
}

func sharedStatusOf(t testing.TB, n *testcluster.Node) (s sharedStatus) {
	require.NoError(t, json.Unmarshal(n.Status().Raw, &s))
	return s
}

func operate(t testing.TB, c *testcluster.Cluster, args ...string) string {
	t.Helper()
	out, code := mtmctl(t, append(args, "--dev", c.Dev().Dir())...)
	require.Zero(t, code, out)
	return out
}

func requireClusterLocks(t testing.TB, c *testcluster.Cluster, want bool) {
	t.Helper()
	for _, n := range c.Nodes() {
		require.Equal(t, want, sharedStatusOf(t, n).ClusterLocks, "node %d", n.ID)
	}
}

func clusterLocksSetting(t *testing.T, c *testcluster.Cluster) {
	requireClusterLocks(t, c, true)
	require.Equal(t, "cluster_locks is off\n", operate(t, c, "cluster-locks", "off"))
	requireClusterLocks(t, c, false)
	require.Contains(t, operate(t, c, "status"), "cluster_locks: off\n")

	_, err := c.Node(2).Connect().Exec(t.Context(), "UPDATE mtm.cluster_settings SET value = 'on'")
	require.Error(t, err, "a client's change would stay on its node")

	c.Node(3).StopMtmd()
	operate(t, c, "cluster-locks", "on")
	c.Node(3).StartMtmd()
	c.WaitOnline()
	requireClusterLocks(t, c, true)
	require.Equal(t, "cluster_locks is on\n", operate(t, c, "cluster-locks"))
}

const routedPassword = "secret"

// routedURL is that of a role with mtm.route = leader, which pg_hba.conf asks for a password.
func routedURL(t testing.TB, n *testcluster.Node, password string) string {
	u, err := url.Parse(n.URL())
	require.NoError(t, err)
	u.User = url.UserPassword("routed", password)
	return u.String()
}

func connectRouted(t testing.TB, n *testcluster.Node) *pgx.Conn {
	t.Helper()
	db, err := pgx.Connect(t.Context(), routedURL(t, n, routedPassword))
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close(context.Background()) })
	return db
}

func servedBy(t testing.TB, db *pgx.Conn) int {
	return one[int](t, db, "SELECT my_node_id FROM mtm.status()")
}

// requireLeader checks status, /primary, /replica and new sessions on these nodes.
func requireLeader(t testing.TB, leader int, nodes ...*testcluster.Node) {
	t.Helper()
	for _, n := range nodes {
		require.Equal(t, leader, servedBy(t, connectRouted(t, n)), "through node %d", n.ID)
		require.Equal(t, leader, sharedStatusOf(t, n).Leader, "node %d", n.ID)
		for path, ok := range map[string]bool{"/primary": n.ID == leader, "/replica": n.ID != leader} {
			r, err := http.Get("http://" + strings.TrimPrefix(n.HTTP(), "http://") + path)
			require.NoError(t, err)
			require.NoError(t, r.Body.Close())
			require.Equal(t, map[bool]int{true: 200, false: 503}[ok], r.StatusCode, "%s of node %d", path, n.ID)
		}
	}
}

func routeOfRoleAndDatabase(t *testing.T, c *testcluster.Cluster) {
	admin := c.Node(3).Connect()
	execAll(t, admin, "CREATE ROLE routed LOGIN SUPERUSER PASSWORD '"+routedPassword+"'", "ALTER ROLE routed SET mtm.route = leader")
	requireLeader(t, 1, c.Nodes()...)
	require.Equal(t, 2, servedBy(t, c.Node(2).Connect()), "other roles stay where they dial")
	require.Contains(t, operate(t, c, "status"), "leader: node 1\n")
	_, err := pgx.Connect(t.Context(), routedURL(t, c.Node(2), "wrong"))
	require.Equal(t, "28P01", sqlState(err), err)

	execSQL(t, admin, "ALTER DATABASE postgres SET mtm.route = leader")
	require.Equal(t, 1, servedBy(t, c.Node(2).Connect()), "a client that both nodes trust needs no password")
	execSQL(t, admin, "ALTER DATABASE postgres SET mtm.route = laeder")
	_, err = c.Node(2).ConnectErr(t.Context())
	require.Equal(t, "22023", sqlState(err), err)
	execSQL(t, admin, "ALTER DATABASE postgres RESET mtm.route")
	require.Equal(t, 2, servedBy(t, c.Node(2).Connect()))

	db := connectRouted(t, c.Node(2))
	large := strings.Repeat("x", 5<<20)
	require.True(t, large == one[string](t, db, "SELECT $1::text", large))
}

// trustIsNotLent: node 2 asks the role guarded for a password, the leader does not.
func trustIsNotLent(t *testing.T, c *testcluster.Cluster) {
	execAll(t, c.Node(1).Connect(), "CREATE ROLE guarded LOGIN", "ALTER ROLE guarded SET mtm.route = leader")
	hba := one[string](t, c.Node(2).ConnectPg(), "SHOW hba_file")
	rules, err := os.ReadFile(hba)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(hba, append([]byte("host all guarded 127.0.0.1/32 scram-sha-256\n"), rules...), 0o600))
	for id, want := range map[int]string{2: "28000", 3: ""} {
		db, err := pgx.Connect(t.Context(), strings.Replace(routedURL(t, c.Node(id), ""), "routed", "guarded", 1))
		if want != "" {
			require.Equal(t, want, sqlState(err), err)
			continue
		}
		require.NoError(t, err)
		require.NoError(t, db.Close(t.Context()))
	}
}

func routedCancel(t *testing.T, c *testcluster.Cluster) {
	db, leader := connectRouted(t, c.Node(3)), c.Node(1).ConnectPg()
	ended := make(chan error, 1)
	go func() {
		_, err := db.Exec(t.Context(), "SELECT pg_sleep(600)")
		ended <- err
	}()
	await(t, c, "the statement", func() error {
		return leader.QueryRow(t.Context(), "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND usename = 'routed'").Scan()
	})
	require.NoError(t, db.PgConn().CancelRequest(t.Context()))
	require.Equal(t, "57014", sqlState(<-ended))
}

// routedPgbench runs TPC-B on one branch, where every two transactions conflict.
func routedPgbench(t *testing.T, c *testcluster.Cluster) {
	out, err := pgbenchCommand(t, c.Node(1), "-i", "-q", "-I", "dtp").CombinedOutput()
	require.NoError(t, err, "%s", out)
	execAll(t, c.Node(1).Connect(), "INSERT INTO pgbench_branches VALUES (1, 0)", "INSERT INTO pgbench_tellers SELECT generate_series(1, 10), 1, 0")
	var g errgroup.Group
	for _, n := range c.Nodes() {
		cmd := exec.CommandContext(t.Context(), testcluster.Program(n.Info().PgBin, "pgbench"), "-n", "-c", "2", "-t", "25", routedURL(t, n, routedPassword))
		g.Go(func() error {
			if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "processed: 50/50") {
				return fmt.Errorf("%v: %s", err, out)
			}
			return nil
		})
	}
	require.NoError(t, g.Wait())
	require.Equal(t, 150, one[int](t, c.Node(3).Connect(), "SELECT count(*) FROM pgbench_history"))
}

func switchover(t *testing.T, c *testcluster.Cluster) {
	other := c.Node(1).Connect()
	sessions := []*pgx.Conn{connectRouted(t, c.Node(1)), connectRouted(t, c.Node(2))}
	out, code := mtmctl(t, "switchover", "7", "--dev", c.Dev().Dir())
	require.Equal(t, 1, code, out)
	require.Equal(t, "node 3 is the leader\n", operate(t, c, "switchover", "3"))
	for _, db := range sessions {
		_, err := db.WaitForNotification(t.Context())
		require.Equal(t, "57P01", sqlState(err), err)
	}
	require.Equal(t, 1, servedBy(t, other))
	requireLeader(t, 3, c.Nodes()...)
	require.Equal(t, "node 2 is the leader\n", operate(t, c, "switchover", "2"), "through a node that is not the leader")
	requireLeader(t, 2, c.Nodes()...)
}

// leaderIsKilled inserts through every gateway, reconnecting as a pool does, while the leader dies with its PostgreSQL.
func leaderIsKilled(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), "CREATE TABLE acked (id bigint PRIMARY KEY)")
	ctx, stop := context.WithCancel(t.Context())
	var next atomic.Int64
	var mu sync.Mutex
	var acked []int64
	var clients sync.WaitGroup
	defer func() { stop(); clients.Wait() }()
	insert := func(address string) {
		db, err := pgx.Connect(ctx, address)
		if err != nil {
			return
		}
		defer func() { _ = db.Close(ctx) }()
		for err == nil {
			id := next.Add(1)
			if _, err = db.Exec(ctx, "INSERT INTO acked VALUES ($1)", id); err == nil {
				mu.Lock()
				acked = append(acked, id)
				mu.Unlock()
			}
		}
	}
	for _, n := range c.Nodes() {
		address := routedURL(t, n, routedPassword)
		clients.Go(func() {
			for again := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-again {
				insert(address)
			}
		})
	}
	progress := func() {
		count := func() int { mu.Lock(); defer mu.Unlock(); return len(acked) }
		want := count() + 30
		await(t, c, "acknowledged inserts", func() error {
			if n := count(); n < want {
				return fmt.Errorf("%d of %d", n, want)
			}
			return nil
		})
	}
	progress()
	former := sharedStatusOf(t, c.Node(1)).Leader
	require.Equal(t, 2, former)
	c.Node(former).Kill()
	progress()
	stop()
	clients.Wait()
	requireLeader(t, 1, c.Node(1), c.Node(3))
	c.Node(former).Start()
	c.WaitOnline()
	requireLeader(t, 1, c.Nodes()...)
	for _, n := range c.Nodes() {
		require.Equal(t, len(acked), one[int](t, n.Connect(), "SELECT count(*) FROM acked WHERE id = ANY ($1)", acked), "node %d", n.ID)
	}
}

func addedNodeHasTheSettings(t *testing.T, c *testcluster.Cluster) {
	id, err := c.Dev().AddNode(t.Context(), devcluster.AddOptions{})
	require.NoError(t, err)
	c.WaitOnline()
	requireClusterLocks(t, c, true)
	requireLeader(t, 1, c.Node(id))
}
