package scenario

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
	"mtm/testcluster/faults"
)

// awaitCheck returns when the output of mtmctl check matches.
func awaitCheck(t *testing.T, c *testcluster.Cluster, pattern string) {
	t.Helper()
	await(t, c, pattern, func() error { return checkMatches(t, c, pattern) })
}

func checkMatches(t *testing.T, c *testcluster.Cluster, pattern string) error {
	if out, _ := mtmctl(t, "check", "--dev", c.Dev().Dir()); !regexp.MustCompile(pattern).MatchString(out) {
		return fmt.Errorf("got %s", out)
	}
	return nil
}

// fileOfSQL makes file_of, which is pg_stat_file for an index. It is compiled, so its failures are the node's, like those of an extension.
const fileOfSQL = `CREATE FUNCTION file_of(text, bool, OUT size int8, OUT access timestamptz, OUT modification timestamptz, OUT change timestamptz,
	OUT creation timestamptz, OUT isdir bool) IMMUTABLE STRICT LANGUAGE internal AS 'pg_stat_file'`

// breakableIndex needs file_of. The index divides by zero on a node that faults.Break has broken.
func breakableIndex(table, column string) string {
	return fmt.Sprintf("CREATE INDEX ON %s ((1 / num_nulls((file_of('broken', %s IS NOT NULL)).size)))", table, column)
}

func isMember(t *testing.T, db *pgx.Conn, id int32) bool {
	return slices.Contains(one[[]int32](t, db, "SELECT gen_members FROM mtm.status()"), id)
}

func TestABrokenNodeIsOutvotedAndReturns(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, MtmdSettings: []string{"rejoin_delay=250ms"}})
	db := c.Node(1).Connect()
	execAll(t, db, fileOfSQL, "CREATE TABLE t (id int PRIMARY KEY)", breakableIndex("t", "id"), "CREATE TABLE other AS SELECT 1 AS id")
	broken := func(id int, code string) { require.NoError(t, faults.Break(t.Context(), c.Dev(), id, code)) }
	refused := func(sql, code, node string) {
		t.Helper()
		_, err := db.Exec(t.Context(), sql)
		require.Equal(t, code, sqlState(err), "%v", err)
		require.Regexp(t, node, detailOf(err))
	}

	broken(3, "22012")
	refused(breakableIndex("other", "id"), "22012", "node 3")
	broken(2, "22012")
	refused("INSERT INTO t VALUES (1)", "22012", "node [23]")
	require.True(t, isMember(t, db, 2) && isMember(t, db, 3), "no majority has prepared anything")

	broken(2, "")
	execAll(t, db, "BEGIN", "INSERT INTO t VALUES (1)", "COMMIT")
	require.False(t, isMember(t, db, 3))
	awaitCheck(t, c, `node 3: could not recover a transaction .*22012\), table "public"."t"`)
	require.Regexp(t, `mtm_refused_commits_total{node="3"} [1-9]`, metricsOf(t, c.Node(1)))

	broken(2, "22012")
	refused("INSERT INTO t VALUES (2)", "22012", "node 2")
	awaitCheck(t, c, `node 2 could not apply its commits.*22012`)
	require.True(t, isMember(t, db, 2), "the majority needs it")

	broken(2, "")
	broken(3, "")
	c.WaitOnline()
	c.RequireEqual()
}

func TestATransactionThatCannotWaitOutvotesAtOnce(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, MtmdSettings: []string{"rejoin_delay=1s"}})
	db := c.Node(1).Connect()
	execAll(t, db, fileOfSQL, "CREATE TABLE t (id int PRIMARY KEY)", breakableIndex("t", "id"))
	for i, block := range [][]string{{"BEGIN ISOLATION LEVEL SERIALIZABLE", "COMMIT"}, {"BEGIN", "PREPARE TRANSACTION 'x'"}} {
		require.NoError(t, faults.Break(t.Context(), c.Dev(), 3, "22012"))
		execAll(t, db, block[0], fmt.Sprintf("INSERT INTO t VALUES (%d)", i))
		_, err := db.Exec(t.Context(), block[1])
		require.Equal(t, "40001", sqlState(err), "%v", err)
		awaitCheck(t, c, `node 3: it is kept out because it was outvoted`)
		require.NoError(t, faults.Break(t.Context(), c.Dev(), 3, ""))
		c.WaitOnline()
	}
	requireNonePrepared(t, c)
}

func TestNodesWithoutSlotsEndAUsersPreparedTransaction(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Settings: []string{"max_slot_wal_keep_size=48MB"}})
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE TABLE t (id int)", "BEGIN", "INSERT INTO t VALUES (1)", "PREPARE TRANSACTION 'kept'",
		"BEGIN", "INSERT INTO t VALUES (2)", "PREPARE TRANSACTION 'dropped'")
	writeWAL := func(segments int) {
		for _, n := range c.Nodes() {
			pg := n.ConnectPg()
			for range segments {
				execAll(t, pg, "SELECT pg_switch_wal()", "CHECKPOINT")
			}
		}
	}
	writeWAL(2)
	awaitCheck(t, c, `its replication slot keeps \d+ MB of WAL`)
	writeWAL(4)
	for _, n := range c.Nodes() {
		n.WaitStatus("recovery")
	}
	awaitCheck(t, c, `^MTM CRITICAL(?s:.*)node 3: this node has no slot`)

	db = c.Node(2).Connect()
	_, err := db.Exec(t.Context(), "INSERT INTO t VALUES (3)")
	require.Equal(t, "57P03", sqlState(err))
	execSQL(t, db, "COMMIT PREPARED 'kept'")
	require.Equal(t, 1, one[int](t, c.Node(3).Connect(), "SELECT sum(id) FROM t"))
	execSQL(t, db, "ROLLBACK PREPARED 'dropped'")
	c.WaitOnline()
	execSQL(t, c.Node(1).Connect(), "INSERT INTO t VALUES (4)")
	require.Equal(t, 5, one[int](t, c.Node(3).Connect(), "SELECT sum(id) FROM t"))
	requireNonePrepared(t, c)
	c.RequireEqual()
}

func TestASnapshotWithoutALeaseServesNoRead(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{MtmdSettings: []string{keepSessions}})
	writer := c.Node(1).Connect()
	execSQL(t, writer, "CREATE TABLE t (id int)")
	simple := func(sql string) func(*pgx.Conn) error {
		return func(db *pgx.Conn) error { return db.PgConn().Exec(t.Context(), sql).Close() }
	}
	openings := map[string]func(*pgx.Conn) error{
		"PREPARE": simple("PREPARE q AS SELECT FROM t"), "status": simple("SELECT status FROM mtm.status()"), "DEALLOCATE": simple("DEALLOCATE ALL"),
		"savepoint": func(db *pgx.Conn) error {
			execSQL(t, db, "SAVEPOINT s")
			require.Equal(t, "57P03", sqlState(db.PgConn().ExecParams(t.Context(), "SELECT FROM t", nil, nil, nil, nil).Read().Err))
			return simple("ROLLBACK TO s")(db)
		},
		"Parse": func(db *pgx.Conn) error {
			_, err := db.PgConn().Prepare(t.Context(), "p", "SELECT FROM t", nil)
			return err
		},
	}
	readers := map[string]*pgx.Conn{}
	for name := range openings {
		readers[name] = c.Node(3).Connect()
	}
	c.Partition("1,2/3")
	execSQL(t, writer, "INSERT INTO t VALUES (1)")
	for name, open := range openings {
		execSQL(t, readers[name], "BEGIN ISOLATION LEVEL REPEATABLE READ")
		require.NoError(t, open(readers[name]), name)
	}
	c.Heal()
	c.WaitOnline()
	for name, db := range readers {
		require.Equal(t, "40001", sqlState(simple("SELECT FROM t")(db)), name)
		execSQL(t, db, "ROLLBACK")
		require.Equal(t, 1, one[int](t, db, "SELECT count(*) FROM t"), name)
	}
}

// From PostgreSQL 17 on, the creation of a login trigger keeps new sessions out of its database until the commit. Earlier versions have none.
func TestALoginTriggerLocksNobodyOut(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, AllDatabases: true})
	home := c.Node(1).Connect()
	event := one[string](t, home, "SELECT CASE WHEN current_setting('server_version_num')::int < 170000 THEN 'sql_drop' ELSE 'login' END")
	execSQL(t, home, "CREATE DATABASE model")
	execVisiting(t, c.In("model").Node(1), "CREATE FUNCTION greet() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'")
	execSQL(t, home, "CREATE DATABASE shop TEMPLATE model") // the trigger is then its first commit, for which mtmd has to log in
	shop := c.In("shop")
	db := shop.Node(1).Connect()
	for _, n := range c.Nodes() {
		require.Zero(t, one[int](t, n.ConnectPg(), "SELECT count(*) FROM pg_stat_activity WHERE datname = 'shop' AND application_name = 'mtm_finish'"))
	}
	execSQL(t, db, "CREATE EVENT TRIGGER greet ON "+event+" EXECUTE FUNCTION greet()")
	require.Equal(t, 1, one[int](t, shop.Node(3).Connect(), "SELECT count(*) FROM pg_event_trigger WHERE evtname = 'greet'"))
	requireNonePrepared(t, c)

	// The walsender ends when the transaction is prepared, and the transaction's lock keeps the next one out.
	execAll(t, db, "DROP EVENT TRIGGER greet")
	pg := c.Node(1).ConnectPg()
	if event == "login" {
		execSQL(t, shop.Node(1).Connect(), "SELECT") // a login clears the database's flag, which the next trigger must then set under the lock
	}
	execAll(t, db, "BEGIN", "CREATE EVENT TRIGGER greet ON "+event+" EXECUTE FUNCTION greet()")
	walsender := one[int](t, pg, "SELECT active_pid FROM pg_replication_slots WHERE database = 'shop'")
	freezeWhenIdle(t, c, pg, walsender)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	committed := make(chan error, 1)
	go func() { committed <- db.PgConn().Exec(ctx, "COMMIT").Close() }()
	awaitRows(t, c, pg, "SELECT count(*)::text FROM pg_prepared_xacts", "1")
	require.NoError(t, errors.Join(syscall.Kill(walsender, syscall.SIGTERM), syscall.Kill(walsender, syscall.SIGCONT)))
	if err := <-committed; event == "login" {
		var refusal *pgconn.PgError
		require.ErrorAs(t, err, &refusal)
		require.Equal(t, "40001", refusal.Code)
		require.Contains(t, refusal.Detail, "Logical decoding of the transaction is blocked")
	} else {
		require.NoError(t, err)
	}
	execSQL(t, shop.Node(1).Connect(), "CREATE TABLE afterwards ()")
	requireNonePrepared(t, c)
}
