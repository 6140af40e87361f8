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
	cfg, err := pgx.ParseConfig(c.Node(1).URL())
	require.NoError(t, err)
	var warnings []string
	cfg.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { warnings = append(warnings, n.Detail) }
	db, err := pgx.ConnectConfig(t.Context(), cfg)
	require.NoError(t, err)
	defer db.Close(t.Context())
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

// openCommitIsLeft: a COMMIT with nothing for the others in it is in nobody's way, while it lasts and after its client has gone.
func openCommitIsLeft(t *testing.T, c *testcluster.Cluster) {
	db, other := c.Node(1).Connect(), c.Node(1).Connect()
	execAll(t, other, "CREATE TABLE open_left (n int PRIMARY KEY)", "SELECT pg_advisory_lock(7)")
	pid := one[int](t, db, "SELECT pg_backend_pid()")
	execAll(t, db, "BEGIN", "DELETE FROM open_left", "CREATE TEMP TABLE x ()", "DECLARE c CURSOR WITH HOLD FOR SELECT pg_advisory_lock(7)")
	db.PgConn().Exec(t.Context(), "COMMIT") // the answer is never read
	await(t, c, "COMMIT to run", func() error {
		return other.QueryRow(t.Context(), "SELECT FROM pg_locks WHERE pid = $1 AND NOT granted", pid).Scan()
	})
	require.NoError(t, db.PgConn().Conn().Close())
	execAll(t, other, "INSERT INTO open_left VALUES (1)", "SELECT pg_advisory_unlock(7)")
	await(t, c, "the end of its session", func() error {
		return other.QueryRow(t.Context(), "SELECT WHERE NOT EXISTS (SELECT FROM pg_stat_activity WHERE pid = $1)", pid).Scan()
	})
	execSQL(t, other, "INSERT INTO open_left VALUES (2)")
}
