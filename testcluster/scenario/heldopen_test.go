package scenario

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// openCommitFails: what PostgreSQL does only at COMMIT fails the whole transaction.
func openCommitFails(t *testing.T, c *testcluster.Cluster) {
	admin := c.Node(1).Connect()
	execAll(t, admin, "CREATE ROLE holder LOGIN", "CREATE SCHEMA AUTHORIZATION holder")
	defer execAll(t, admin, "DROP SCHEMA holder CASCADE")
	db := connectAs(t, c.Node(1), "holder", nil, nil)
	execAll(t, db, "CREATE TABLE t (n int PRIMARY KEY)", "INSERT INTO t VALUES (0)", "CREATE TABLE noted (n serial)",
		"CREATE FUNCTION note() RETURNS int LANGUAGE sql AS 'INSERT INTO noted DEFAULT VALUES RETURNING 1'",
		"CREATE FUNCTION closes() RETURNS void LANGUAGE sql AS 'CLOSE ALL'", "CREATE FUNCTION calls() RETURNS void LANGUAGE sql AS 'SELECT closes()'")
	everywhere := func(query string, want int) {
		t.Helper()
		for _, n := range c.Nodes() {
			require.Equal(t, want, one[int](t, n.Connect(), query), "node %d", n.ID)
		}
	}
	const (
		writes  = "BEGIN|UPDATE t SET n = n + 1|"
		declare = "DECLARE c CURSOR WITH HOLD FOR "
		empties = "CREATE TEMP TABLE p (n int PRIMARY KEY) ON COMMIT DELETE ROWS|CREATE TEMP TABLE k (n int REFERENCES p)"
	)
	for script, code := range map[string]string{
		writes + declare + "SELECT 1 / (n - 1) FROM t":                                                "22012",
		writes + "DECLARE a CURSOR WITH HOLD FOR TABLE t|" + declare + "SELECT 1 / min(n - 1) FROM t": "22012",
		writes + "DECLARE z CURSOR WITH HOLD FOR TABLE t|" + declare + "SELECT 1 / min(n - 1) FROM t": "22012",
		"BEGIN|UPDATE t SET n = 1 WHERE false|" + declare + "SELECT 1 / n FROM t":                     "22012",
		writes + declare + "SELECT calls()":                                                           "0A000",
		writes + declare + "TABLE t|SET TRANSACTION READ ONLY":                                        "0A000",
		writes + empties: "0A000",
	} {
		require.Equal(t, code, sqlState(lastOf(t, db, script+"|COMMIT")), script)
		require.Zero(t, one[int](t, db, "SELECT count(*) FROM pg_cursors WHERE is_holdable"), script)
		everywhere("SELECT n FROM holder.t", 0)
	}

	require.NoError(t, lastOf(t, db, writes+declare+"SELECT note() + n FROM t|COMMIT AND CHAIN|COMMIT"))
	require.Equal(t, "c", one[string](t, db, "SELECT string_agg(name, ' ') FROM pg_cursors WHERE is_holdable"))
	require.Equal(t, 2, one[int](t, db, "FETCH c"))
	everywhere("SELECT sum(t.n) FROM holder.t, holder.noted", 1)

	// The cluster aborts it after its query has run.
	require.NoError(t, lastOf(t, db, writes+"DECLARE d CURSOR WITH HOLD FOR TABLE t|CREATE TABLE boxes AS SELECT box(circle(point(0, 0), -1))"))
	require.ErrorContains(t, errOf(db.Exec(t.Context(), "COMMIT")), "cannot replicate a value of type box")
	require.Equal(t, "c", one[string](t, db, "SELECT string_agg(name, ' ') FROM pg_cursors WHERE is_holdable"))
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

// commitUntil sends COMMIT to node 1, and returns when PostgreSQL waits for one of these events in it.
func commitUntil(t *testing.T, c *testcluster.Cluster, db *pgx.Conn, events ...string) *pgconn.MultiResultReader {
	pg := c.Node(1).ConnectPg()
	answer := db.PgConn().Exec(t.Context(), "COMMIT")
	await(t, c, "COMMIT to run", func() error {
		return pg.QueryRow(t.Context(), "SELECT FROM pg_stat_activity WHERE pid = $1 AND wait_event = ANY ($2)", db.PgConn().PID(), events).Scan()
	})
	return answer
}

// openCommitWaits: no other commit waits for the query of a cursor WITH HOLD, and to cancel that query aborts its transaction.
func openCommitWaits(t *testing.T, c *testcluster.Cluster) {
	db, other := withoutTurns(t, c.Node(1).Connect()), c.Node(1).Connect()
	execAll(t, other, "CREATE TABLE open_waits (n int PRIMARY KEY)", "BEGIN", "SELECT pg_advisory_xact_lock(8)", "INSERT INTO open_waits VALUES (1)")
	execAll(t, db, "BEGIN", "INSERT INTO open_waits VALUES (2)", "DECLARE c CURSOR WITH HOLD FOR SELECT 8 FROM pg_advisory_xact_lock(8)")
	answer := commitUntil(t, c, db, "advisory")
	execSQL(t, other, "COMMIT")
	require.NoError(t, answer.Close())
	require.Equal(t, 8, one[int](t, db, "FETCH c"))

	const endless = "DECLARE d CURSOR WITH HOLD FOR SELECT pg_sleep(3600)"
	execAll(t, db, "BEGIN", "INSERT INTO open_waits VALUES (3)", endless)
	answer = commitUntil(t, c, db, "PgSleep")
	execSQL(t, other, "INSERT INTO open_waits VALUES (4)")
	require.NoError(t, db.PgConn().CancelRequest(t.Context()))
	require.Equal(t, "57014", sqlState(answer.Close()))

	winner := olderWriter(t, c, "INSERT INTO open_waits VALUES (5)")
	execAll(t, db, "BEGIN", "INSERT INTO open_waits VALUES (5)", endless)
	answer = commitUntil(t, c, db, "PgSleep")
	execSQL(t, winner, "COMMIT")
	require.Equal(t, "40001", sqlState(answer.Close()))
	for _, n := range c.Nodes() {
		require.Equal(t, 12, one[int](t, n.Connect(), "SELECT sum(n) FROM open_waits"), "node %d", n.ID)
	}
}

// olderWriter begins a transaction on node 2 that has worked long enough to win against any that begins later.
func olderWriter(t *testing.T, c *testcluster.Cluster, write string) *pgx.Conn {
	db := withoutTurns(t, c.Node(2).Connect())
	execAll(t, db, "BEGIN", write, "SELECT pg_sleep(1.1)")
	return db
}

// originProgress: a transaction that the cluster aborts leaves the progress of its session's replication origin where it was.
func originProgress(t *testing.T, c *testcluster.Cluster) {
	db := withoutTurns(t, c.Node(1).Connect())
	execAll(t, db, "CREATE TABLE loaded (n int PRIMARY KEY, b box)", "SELECT pg_replication_origin_create('feed')", "SELECT pg_replication_origin_session_setup('feed')")
	load := func(begin string, n int, b string) string {
		return fmt.Sprintf("%s|SELECT pg_replication_origin_xact_setup('0/%d', now())|INSERT INTO loaded VALUES (%[2]d, %s)", begin, n, b)
	}
	requireProgress := func(want string) {
		t.Helper()
		require.Equal(t, want, one[string](t, db, "SELECT pg_replication_origin_progress('feed', false)::text"))
	}
	require.NoError(t, lastOf(t, db, load("BEGIN", 1, "NULL")+"|COMMIT"))
	requireProgress("0/1")
	for _, script := range []string{
		load("BEGIN", 2, "box(circle(point(0, 0), -1))") + "|COMMIT", // capture refuses it
		load("BEGIN ISOLATION LEVEL SERIALIZABLE", 3, "NULL") + "|COMMIT",
		load("BEGIN", 4, "NULL") + "|PREPARE TRANSACTION 'loaded'",
	} {
		require.Equal(t, "0A000", sqlState(lastOf(t, db, script)), script)
		requireProgress("0/1")
	}
	winner := olderWriter(t, c, "INSERT INTO loaded VALUES (5)")
	require.NoError(t, lastOf(t, db, load("BEGIN", 5, "NULL")))
	execSQL(t, winner, "COMMIT")
	require.Equal(t, "40001", stateOf(t, db, "COMMIT"))
	requireProgress("0/1")
	require.NoError(t, lastOf(t, db, load("BEGIN", 6, "NULL")+"|COMMIT"))
	requireProgress("0/6")
	execAll(t, db, "SELECT pg_replication_origin_session_reset()", "SELECT pg_replication_origin_drop('feed')")
}
