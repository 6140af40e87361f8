package scenario

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// openCommitFails: the query of a cursor WITH HOLD runs at COMMIT. If the other nodes have rows of the transaction it is too late to abort it.
func openCommitFails(t *testing.T, c *testcluster.Cluster) {
	var warnings []string
	db := connectAs(t, c.Node(1), "postgres", nil, func(n *pgconn.Notice) { warnings = append(warnings, n.Detail) })
	execAll(t, db, "CREATE TABLE open_fails (n int PRIMARY KEY)", "INSERT INTO open_fails VALUES (0)")
	commit := func(where string) error {
		execAll(t, db, "BEGIN", "UPDATE open_fails SET n = n + 1 WHERE "+where, "CREATE TEMP TABLE zero AS SELECT 0 i", "DECLARE c CURSOR WITH HOLD FOR SELECT 1/i FROM zero")
		_, err := db.Exec(t.Context(), "COMMIT")
		return err
	}
	require.Equal(t, "22012", sqlState(commit("false")))
	require.Empty(t, warnings)
	require.NoError(t, commit("true"))
	require.Equal(t, []string{"division by zero"}, warnings)
	for _, n := range c.Nodes() {
		require.Equal(t, 1, one[int](t, n.Connect(), "SELECT n FROM open_fails"), "node %d", n.ID)
	}
}

// openCommitIsLeft: a COMMIT with nothing for the others in it holds up no other commit, while it lasts or after its client has gone.
func openCommitIsLeft(t *testing.T, c *testcluster.Cluster) {
	db, other := c.Node(1).Connect(), c.Node(1).Connect()
	execAll(t, other, "CREATE TABLE open_left (n int PRIMARY KEY)", "SELECT pg_advisory_lock(7)")
	pid := one[int](t, db, "SELECT pg_backend_pid()")
	execAll(t, db, "SET deadlock_timeout = '1h'", "BEGIN", "DELETE FROM open_left", "CREATE TEMP TABLE x ()", "DECLARE c CURSOR WITH HOLD FOR SELECT pg_advisory_lock(7)")
	commitUntil(t, c, db, "advisory") // the answer is never read
	require.NoError(t, db.PgConn().Conn().Close())
	execAll(t, other, "INSERT INTO open_left VALUES (1)", "SELECT pg_advisory_unlock(7)")
	await(t, c, "the end of its session", func() error {
		return other.QueryRow(t.Context(), "SELECT WHERE NOT EXISTS (SELECT FROM pg_stat_activity WHERE pid = $1)", pid).Scan()
	})
	execSQL(t, other, "INSERT INTO open_left VALUES (2)")
}

// commitUntil sends COMMIT to node 1, and returns when PostgreSQL waits for that event in it.
func commitUntil(t *testing.T, c *testcluster.Cluster, db *pgx.Conn, event string) *pgconn.MultiResultReader {
	pg := c.Node(1).ConnectPg()
	answer := db.PgConn().Exec(t.Context(), "COMMIT")
	await(t, c, "COMMIT to run", func() error {
		return pg.QueryRow(t.Context(), "SELECT FROM pg_stat_activity WHERE pid = $1 AND wait_event = $2", db.PgConn().PID(), event).Scan()
	})
	return answer
}

// openCommitWaits: the node's commits wait for that of a cursor WITH HOLD, so it ends when it waits for one of them, or is cancelled. Its rows stay.
func openCommitWaits(t *testing.T, c *testcluster.Cluster) {
	db, other := c.Node(1).Connect(), c.Node(1).Connect()
	execAll(t, other, "CREATE TABLE open_waits (n int PRIMARY KEY)", "BEGIN", "SELECT pg_advisory_xact_lock(8)", "INSERT INTO open_waits VALUES (1)")
	execAll(t, db, "SET deadlock_timeout = '3s'", "BEGIN", "INSERT INTO open_waits VALUES (2)", "DECLARE c CURSOR WITH HOLD FOR SELECT pg_advisory_xact_lock(8)")
	answer := commitUntil(t, c, db, "advisory")
	execSQL(t, other, "COMMIT")
	require.NoError(t, answer.Close())

	execAll(t, db, "BEGIN", "INSERT INTO open_waits VALUES (3)", "DECLARE c CURSOR WITH HOLD FOR SELECT pg_sleep(3600)")
	answer = commitUntil(t, c, db, "PgSleep")
	require.NoError(t, db.PgConn().CancelRequest(t.Context()))
	execSQL(t, other, "INSERT INTO open_waits VALUES (4)")
	require.NoError(t, answer.Close())
	for _, n := range c.Nodes() {
		require.Equal(t, 4, one[int](t, n.Connect(), "SELECT count(*) FROM open_waits"), "node %d", n.ID)
	}
}
