package scenario

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// TestLockViewAndDeadlocks shares one cluster between mtm.locks, the metrics of waits, and deadlocks across nodes.
func TestLockViewAndDeadlocks(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	execAll(t, c.Node(1).Connect(), "CREATE TABLE a (id int PRIMARY KEY)", "CREATE TABLE b (id int PRIMARY KEY)", "INSERT INTO a VALUES (1)",
		"CREATE ROLE onlooker")
	t.Run("view", func(t *testing.T) { lockViewShowsAllNodes(t, c.For(t)) })
	for name, steps := range map[string][]deadlockStep{
		"advisory locks": {
			{1, "SELECT pg_advisory_xact_lock(1)", "SELECT pg_advisory_xact_lock(2)"},
			{2, "SELECT pg_advisory_xact_lock(2)", "SELECT pg_advisory_xact_lock(3)"},
			{3, "SELECT pg_advisory_xact_lock(3)", "SELECT pg_advisory_xact_lock(1)"},
		},
		"tables":              {{1, "LOCK TABLE a", "LOCK TABLE b"}, {2, "LOCK TABLE b", "LOCK TABLE a"}},
		"readers":             {{2, "SELECT FROM a", "LOCK TABLE b"}, {3, "SELECT FROM b", "LOCK TABLE a"}},
		"a table and a key":   {{3, "LOCK TABLE a", "SELECT pg_advisory_xact_lock(1)"}, {2, "SELECT pg_advisory_xact_lock(1)", "SELECT FROM a"}},
		"reserved and locked": {{1, "LOCK TABLE a", "SELECT FROM b"}, {3, "LOCK TABLE b", "SELECT FROM a"}},
	} {
		t.Run("deadlock of "+name, func(t *testing.T) { deadlockHasOneVictim(t, c.For(t), steps) })
	}
	t.Run("deadlock of an index build", func(t *testing.T) { indexBuildDeadlocks(t, c.For(t)) })
	t.Run("a node is lost", func(t *testing.T) { lockViewWithoutANode(t, c.For(t)) })
}

// inBackground runs sql, and gives its error. The statement fails after a minute.
func inBackground(t *testing.T, conn *pgx.Conn, sql string) <-chan error {
	done := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := conn.Exec(ctx, sql)
		done <- err
	}()
	return done
}

// awaitRows waits until a query of one text column gives want.
func awaitRows(t *testing.T, c *testcluster.Cluster, conn *pgx.Conn, query string, want ...string) {
	t.Helper()
	await(t, c, query, func() error {
		rows, _ := conn.Query(t.Context(), query) // CollectRows returns its error
		got, err := pgx.CollectRows(rows, pgx.RowTo[string])
		if err == nil && strings.Join(got, "\n") != strings.Join(want, "\n") {
			err = fmt.Errorf("got %q, want %q", got, want)
		}
		return err
	})
}

func metricsOf(t *testing.T, n *testcluster.Node) string {
	resp, err := http.Get("http://" + strings.TrimPrefix(n.HTTP(), "http://") + "/metrics")
	require.NoError(t, err)
	text, err := io.ReadAll(resp.Body)
	require.NoError(t, errors.Join(err, resp.Body.Close()))
	return string(text)
}

func lockViewShowsAllNodes(t *testing.T, c *testcluster.Cluster) {
	holder, waiter, reader, viewer := c.Node(2).Connect(), c.Node(3).Connect(), c.Node(3).Connect(), c.Node(1).Connect()
	held, waits, reads := holder.PgConn().PID(), waiter.PgConn().PID(), reader.PgConn().PID()
	execAll(t, holder, "BEGIN", "LOCK TABLE a", "SELECT pg_advisory_xact_lock(-7)")
	granted, read := inBackground(t, waiter, "SELECT pg_advisory_xact_lock_shared(-7)"), inBackground(t, reader, "SELECT FROM a")
	const columns = "SELECT concat_ws(' ', node, pid, scope, mode, granted, blocking_nodes, blocking_pids, waited > '0') FROM mtm.locks "
	awaitRows(t, c, viewer, columns+"WHERE locktype = 'advisory' AND object = '-7' ORDER BY node",
		fmt.Sprintf("2 %d cluster ExclusiveLock t {} {}", held), fmt.Sprintf("3 %d cluster ShareLock f {2} {%d} t", waits, held))
	awaitRows(t, c, viewer, columns+"WHERE object = 'public.a' AND owner_pid IS NULL ORDER BY node",
		fmt.Sprintf("2 %d cluster AccessExclusiveLock t {} {}", held), fmt.Sprintf("3 %d node AccessShareLock f {2} {%d} t", reads, held))
	awaitRows(t, c, viewer, "SELECT DISTINCT concat_ws(' ', node, owner_node, owner_pid) FROM mtm.locks WHERE owner_pid > 0 ORDER BY 1",
		fmt.Sprintf("1 2 %d", held), fmt.Sprintf("3 2 %d", held))
	require.Contains(t, metricsOf(t, c.Node(3)), `mtm_lock_waiters{kind="advisory"} 1`)

	const query = "SELECT query FROM mtm.locks WHERE object = 'public.a' AND NOT granted"
	awaitRows(t, c, c.Node(2).ConnectPg(), query, "SELECT FROM a")
	execAll(t, viewer, "SET ROLE onlooker")
	awaitRows(t, c, viewer, query, "<insufficient privilege>")
	_, err := viewer.Exec(t.Context(), "SELECT mtm.ask('locks', NULL)")
	require.ErrorContains(t, err, "42501")
	execAll(t, viewer, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT 1")
	awaitRows(t, c, viewer, query, "<insufficient privilege>")
	execAll(t, viewer, "COMMIT")

	execAll(t, holder, "COMMIT")
	require.NoError(t, errors.Join(<-granted, <-read))
	awaitRows(t, c, holder, "SELECT object FROM mtm.locks")
	require.Contains(t, metricsOf(t, c.Node(3)), `mtm_lock_wait_seconds_count{kind="advisory"} 1`)
}

// deadlockStep is a transaction on a node that runs first, and, when all have done so, second.
type deadlockStep struct {
	node          int
	first, second string
}

func deadlockHasOneVictim(t *testing.T, c *testcluster.Cluster, steps []deadlockStep) {
	var conns []*pgx.Conn
	for _, s := range steps {
		conn := c.Node(s.node).Connect()
		execAll(t, conn, "BEGIN", s.first)
		conns = append(conns, conn)
	}
	began, results := time.Now(), make(chan error, len(steps))
	for i, s := range steps {
		go func() {
			err := <-inBackground(t, conns[i], s.second)
			results <- errors.Join(err, <-inBackground(t, conns[i], "COMMIT"))
		}()
	}
	var failures []error
	for range steps {
		if err := <-results; err != nil {
			failures = append(failures, err)
		}
	}
	require.Len(t, failures, 1)
	var pg *pgconn.PgError
	require.ErrorAs(t, failures[0], &pg)
	require.Equal(t, "40P01", pg.Code, pg.Message)
	for i, s := range steps {
		require.Contains(t, pg.Detail, fmt.Sprintf("Process %d on node %d waits for", conns[i].PgConn().PID(), s.node))
	}
	t.Logf("after %v: %s", time.Since(began), pg.Detail)
}

// The build waits for the snapshot of a statement that waits for the builder's lock, as when a migration tool starts twice.
func indexBuildDeadlocks(t *testing.T, c *testcluster.Cluster) {
	builder, waiter := c.Node(2).Connect(), c.Node(2).Connect()
	execAll(t, builder, "SELECT pg_advisory_lock(5)")
	granted := inBackground(t, waiter, "SELECT pg_advisory_xact_lock(5)")
	awaitRows(t, c, builder, "SELECT object FROM mtm.locks WHERE NOT granted", "5")
	require.ErrorContains(t, <-inBackground(t, builder, "CREATE INDEX CONCURRENTLY ON b (id)"), "40P01")
	execAll(t, builder, "SELECT pg_advisory_unlock(5)")
	require.NoError(t, <-granted)
}

// The master is lost: its lock goes to the waiter, and that of another node stays.
func lockViewWithoutANode(t *testing.T, c *testcluster.Cluster) {
	lost, kept, waiter, viewer := c.Node(1).Connect(), c.Node(2).Connect(), c.Node(3).Connect(), c.Node(2).Connect()
	execAll(t, lost, "SELECT pg_advisory_lock(1)")
	execAll(t, kept, "SELECT pg_advisory_lock(2)")
	granted := inBackground(t, waiter, "SELECT pg_advisory_lock(1)")
	const query = "SELECT concat_ws(' ', node, object, granted) FROM mtm.locks WHERE scope = 'cluster' ORDER BY 1"
	awaitRows(t, c, viewer, query, "1 1 t", "2 2 t", "3 1 f")
	c.Node(1).KillMtmd()
	require.NoError(t, <-granted)
	awaitRows(t, c, viewer, query, "2 2 t", "3 1 t")
}
