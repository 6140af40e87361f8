package scenario

import (
	"fmt"
	"os"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/sql/schema"
	"mtm/testcluster"
)

// These tests break one node in ways that no error code describes. outvote_test.go has the tests of the rule itself.

// loseFile moves the file of a table away on one node, and ends the sessions that have it open. The result puts the file back.
func loseFile(t *testing.T, n *testcluster.Node, table string) (restore func()) {
	t.Helper()
	pg := n.ConnectPg()
	execSQL(t, pg, "CHECKPOINT")
	path := one[string](t, pg, "SELECT current_setting('data_directory') || '/' || pg_relation_filepath($1)", table)
	require.NoError(t, os.Rename(path, path+".away"))
	execSQL(t, pg, "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE application_name = 'mtm_apply'")
	return func() { require.NoError(t, os.Rename(path+".away", path)) }
}

// setFlag makes a file in the data directory of one node. The result removes it.
func setFlag(t *testing.T, n *testcluster.Node, name string) (remove func()) {
	t.Helper()
	flag := one[string](t, n.ConnectPg(), "SHOW data_directory") + "/" + name
	require.NoError(t, os.WriteFile(flag, nil, 0o600))
	return func() { require.NoError(t, os.Remove(flag)) }
}

// hookIndex creates a table whose index evaluates a call of a compiled function on node n, until the result is called.
func hookIndex(t *testing.T, db *pgx.Conn, n *testcluster.Node, table, call string) (unhook func()) {
	t.Helper()
	execAll(t, db, "CREATE TABLE "+table+" (id int)",
		fmt.Sprintf("CREATE INDEX ON %s ((CASE WHEN (file_of('%[1]s', id IS NOT NULL)).size = 0 THEN %s END))", table, call))
	remove, pg := setFlag(t, n, table), n.ConnectPg()
	return func() {
		remove()
		execSQL(t, pg, "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'")
	}
}

// hooksSQL makes compiled functions for hookIndex. Their last argument is unused, and keeps the planner from calling them.
const hooksSQL = `CREATE FUNCTION nap(float8, int) RETURNS int IMMUTABLE LANGUAGE internal AS 'pg_sleep';
	CREATE FUNCTION cancel(int) RETURNS bool IMMUTABLE LANGUAGE internal AS 'pg_cancel_backend';
	CREATE FUNCTION own_pid(int) RETURNS int IMMUTABLE LANGUAGE internal AS 'pg_backend_pid'`

func writableDirectly(t *testing.T, n *testcluster.Node) *pgx.Conn {
	t.Helper()
	pg := n.ConnectPg()
	execSQL(t, pg, "SET default_transaction_read_only = off")
	return pg
}

func TestNodesBreakInUnlistedWays(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, MtmdSettings: []string{"rejoin_delay=100ms"}})
	execAll(t, c.Node(1).Connect(), fileOfSQL, hooksSQL)
	for _, way := range []struct {
		name string
		run  func(*testing.T, *testcluster.Cluster, *pgx.Conn)
	}{
		{"an OID that differs is no fault", regclassExcludesNobody},
		{"statements are cancelled", cancelledApplyIsOutvoted},
		{"a file is lost during an index build", lostFileDuringIndexBuild},
		{"a file of a table with a user's function is lost", lostFileIsConfirmed},
		{"COMMIT PREPARED fails", commitPreparedOutvotes},
		{"statements hang", hangingNodeSaysSo},
		{"a direct session locks a table", directLockIsNamed},
	} {
		require.True(t, t.Run(way.name, func(t *testing.T) {
			c := c.For(t)
			way.run(t, c, c.Node(1).Connect())
			c.WaitOnline()
		}))
	}
	requireNonePrepared(t, c)
}

// The key of a dropped table is a bare OID. Nodes 1 and 2 agree on it by chance, and would be a majority against the healthy node 3.
func regclassExcludesNobody(t *testing.T, c *testcluster.Cluster, db *pgx.Conn) {
	third := c.Node(3).Connect()
	execAll(t, third, "CREATE TABLE reg (r regclass NOT NULL UNIQUE)", "ALTER TABLE reg REPLICA IDENTITY USING INDEX reg_r_key")
	const lastOID = "SELECT max(lo_create(0))::int8 FROM generate_series(1, $1::int8)"
	takeOIDs := func(node int, n int64) int64 {
		pg := writableDirectly(t, c.Node(node))
		execSQL(t, pg, "BEGIN")
		defer execSQL(t, pg, "ROLLBACK")
		return one[int64](t, pg, lastOID, n)
	}
	key := func(node int) string { return one[string](t, c.Node(node).Connect(), "SELECT r::text FROM reg") }
	await(t, c, "the same OID on nodes 1 and 2", func() error { // other work may take some meanwhile
		execSQL(t, third, "TRUNCATE reg")
		first, second := takeOIDs(1, 1), takeOIDs(2, 1)
		goal := max(first, second) + 1
		takeOIDs(1, goal-first)
		takeOIDs(2, goal-second)
		takeOIDs(3, 1000)
		execAll(t, third, "CREATE TABLE gone ()", "INSERT INTO reg VALUES ('gone')", "DROP TABLE gone")
		if a, b := key(1), key(2); a != b {
			return fmt.Errorf("they have %s and %s", a, b)
		}
		return nil
	})
	require.NotEqual(t, key(1), key(3))

	before := one[int64](t, db, "SELECT gen_num FROM mtm.status()")
	_, err := db.Exec(t.Context(), "DELETE FROM reg")
	require.Equal(t, "40001", sqlState(err), "%v", err)
	require.Equal(t, before, one[int64](t, db, "SELECT gen_num FROM mtm.status()"))
	execSQL(t, db, "DROP TABLE reg")
}

func cancelledApplyIsOutvoted(t *testing.T, c *testcluster.Cluster, db *pgx.Conn) {
	defer hookIndex(t, db, c.Node(3), "cancelled", "nap(1, cancel(own_pid(id))::int)")()
	execAll(t, db, "BEGIN", "INSERT INTO cancelled VALUES (1)", "COMMIT")
	require.False(t, isMember(t, db, 3))
}

func lostFileDuringIndexBuild(t *testing.T, c *testcluster.Cluster, db *pgx.Conn) {
	execSQL(t, db, "CREATE TABLE built (id int)")
	old := c.Node(3).Connect()
	execAll(t, old, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT count(*) FROM pg_class")
	build := execLater(t, c.Node(2).Connect(), "CREATE INDEX CONCURRENTLY ON built (id)")
	awaitRows(t, c, c.Node(3).ConnectPg(), "SELECT indisready::text FROM pg_index WHERE indrelid = 'built'::regclass", "true")

	restore := loseFile(t, c.Node(3), "built")
	execAll(t, db, "BEGIN", "INSERT INTO built VALUES (1)", "COMMIT")
	require.False(t, isMember(t, db, 3))
	restore()
	require.NoError(t, old.Close(t.Context()))
	t.Log("the build, which may fail since a member was lost:", <-build)
}

func lostFileIsConfirmed(t *testing.T, c *testcluster.Cluster, db *pgx.Conn) {
	execAll(t, db, "CREATE FUNCTION same(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN n; END'",
		"CREATE TABLE coded (id int)", "CREATE INDEX coded_index ON coded (same(id))")
	defer loseFile(t, c.Node(3), "coded_index")()
	execAll(t, db, "BEGIN", "INSERT INTO coded VALUES (1)", "COMMIT")
	require.False(t, isMember(t, db, 3))
}

func commitPreparedOutvotes(t *testing.T, c *testcluster.Cluster, db *pgx.Conn) {
	execAll(t, db, "CREATE TABLE two_phase (id int)", "BEGIN", "INSERT INTO two_phase VALUES (1)", "PREPARE TRANSACTION 'kept'")
	restore := loseFile(t, c.Node(3), "mtm.prepared")
	await(t, c, "COMMIT PREPARED", func() error {
		_, err := db.Exec(t.Context(), "COMMIT PREPARED 'kept'")
		return err
	})
	require.False(t, isMember(t, db, 3))
	restore()
	c.WaitOnline()
	require.Equal(t, 1, one[int](t, c.Node(3).Connect(), "SELECT count(*) FROM two_phase"))
}

func hangingNodeSaysSo(t *testing.T, c *testcluster.Cluster, db *pgx.Conn) {
	defer hookIndex(t, db, c.Node(3), "hanging", "nap(3600, id)")()
	execSQL(t, db, "INSERT INTO hanging VALUES (1)")
	awaitRows(t, c, db, "SELECT gen_members::text FROM mtm.status()", "{1,2}") // which is published beside the commit
	awaitCheck(t, c, `node 3: recovery is held up by one transaction, for .*: process \d+ still applies mtm-1-`)
}

func directLockIsNamed(t *testing.T, c *testcluster.Cluster, db *pgx.Conn) {
	execSQL(t, db, "CREATE TABLE locked (id int)")
	pg := writableDirectly(t, c.Node(3))
	execAll(t, pg, "BEGIN", "LOCK locked")
	insert := execLater(t, db, "INSERT INTO locked VALUES (1)")
	awaitCheck(t, c, fmt.Sprintf(`node 3: a session on a direct connection blocks the commits of other nodes.*process %d `, pg.PgConn().PID()))
	execSQL(t, pg, "ROLLBACK")
	require.NoError(t, <-insert)

	execAll(t, pg, "BEGIN", "LOCK locked", "PREPARE TRANSACTION 'forgotten'")
	insert = execLater(t, db, "INSERT INTO locked VALUES (2)")
	awaitCheck(t, c, `node 3: a transaction that was prepared on a direct connection blocks .*"forgotten"`)
	execSQL(t, pg, "ROLLBACK PREPARED 'forgotten'")
	require.NoError(t, <-insert)
}

func TestABrokenLeaderIsReplaced(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Route: schema.RouteLeader, MtmdSettings: []string{"rejoin_delay=100ms"}})
	db := c.Node(1).Connect()
	execSQL(t, db, "CREATE TABLE t (id int)")
	// writesPast retries as an application would, through the gateway of a healthy node, and returns the new leader.
	writesPast := func(broken int) (leader int) {
		await(t, c, "a write", func() error {
			db, err := c.Node(broken%3 + 1).ConnectErr(t.Context())
			if err != nil {
				return err
			}
			defer func() { _ = db.Close(t.Context()) }()
			return db.QueryRow(t.Context(), "INSERT INTO t VALUES (1) RETURNING (SELECT my_node_id FROM mtm.status())").Scan(&leader)
		})
		require.NotEqual(t, broken, leader)
		return leader
	}

	first := servedBy(t, db)
	restore := loseFile(t, c.Node(first), "t")
	second := writesPast(first)
	awaitCheck(t, c, fmt.Sprintf(`node %d: statements of its clients fail`, first))
	restore()
	c.WaitOnline()

	open, pg := writableDirectly(t, c.Node(second)), writableDirectly(t, c.Node(second))
	execAll(t, open, "BEGIN", "SELECT txid_current()") // PostgreSQL makes no new slot until this ends
	await(t, c, "the loss of the slot", func() error {
		_, err := pg.Exec(t.Context(), "SELECT pg_terminate_backend(active_pid, 1000), pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
		return err
	})
	writesPast(second)
	execSQL(t, open, "ROLLBACK")
	c.WaitOnline()
	c.RequireEqual()
}

func TestAnOperatorNeedsNoLeaderToEndAPreparedTransaction(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{
		NoProxy: true, Route: schema.RouteLeader, Settings: []string{"max_slot_wal_keep_size=32MB"}, MtmdSettings: []string{"permit_timeout=3s"},
	})
	execAll(t, c.Node(1).Connect(), "CREATE TABLE t (id int)", "BEGIN", "INSERT INTO t VALUES (1)", "PREPARE TRANSACTION 'forgotten'")
	for _, n := range c.Nodes() {
		pg := n.ConnectPg()
		for range 5 {
			execAll(t, pg, "SELECT pg_switch_wal()", "CHECKPOINT")
		}
	}
	for _, n := range c.Nodes() {
		n.WaitStatus("recovery")
	}
	c.Node(1).KillMtmd()

	config, err := pgx.ParseConfig(c.Node(2).URL())
	require.NoError(t, err)
	_, err = pgx.ConnectConfig(t.Context(), config)
	var refusal *pgconn.PgError
	require.ErrorAs(t, err, &refusal)
	require.Contains(t, refusal.Hint, "application_name=mtm_admin")

	config.RuntimeParams["application_name"] = "mtm_admin"
	operator, err := pgx.ConnectConfig(t.Context(), config)
	require.NoError(t, err)
	execSQL(t, operator, "COMMIT PREPARED 'forgotten'")
	require.NoError(t, operator.Close(t.Context()))
	c.Node(1).StartMtmd()
	c.WaitOnline()
	require.Equal(t, 1, one[int](t, c.Node(3).Connect(), "SELECT count(*) FROM t"))
}
