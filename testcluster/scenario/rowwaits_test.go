package scenario

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

const rowWaitTables = `
	CREATE TABLE counter (id int PRIMARY KEY, n int NOT NULL DEFAULT 0);
	INSERT INTO counter (id) SELECT generate_series(1, 3);
	CREATE TABLE noted (n int);
	CREATE VIEW counters AS SELECT id FROM counter;
	CREATE VIEW locking AS SELECT * FROM counter FOR UPDATE;
	CREATE VIEW above AS SELECT id, n FROM locking;
	CREATE FUNCTION lock_counter(int) RETURNS void LANGUAGE sql AS 'SELECT FROM counter WHERE id = $1 FOR UPDATE';
	CREATE TABLE child (id int REFERENCES counter);
	CREATE SEQUENCE runs;
	CREATE TABLE keyless AS SELECT generate_series(1, 3) AS id;
	CREATE TABLE twins AS SELECT 1 AS id FROM generate_series(1, 3);
	CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY HASH (id);
	CREATE TABLE part0 PARTITION OF parted FOR VALUES WITH (MODULUS 2, REMAINDER 0);
	CREATE TABLE part1 PARTITION OF parted FOR VALUES WITH (MODULUS 2, REMAINDER 1);
	INSERT INTO parted SELECT generate_series(1, 3);
	CREATE TABLE guarded (id int PRIMARY KEY);
	CREATE INDEX ON guarded ((id + 1));
	INSERT INTO guarded SELECT generate_series(1, 3);
	CREATE POLICY shown ON guarded USING (id > 0);
	ALTER TABLE guarded ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
	CREATE TABLE many (id int PRIMARY KEY, n int);
	CREATE TABLE few (id int REFERENCES many);
	CREATE TABLE spread (id int PRIMARY KEY) PARTITION BY HASH (id);
	DO $$ BEGIN FOR i IN 0..7 LOOP EXECUTE format('CREATE TABLE spread%1$s PARTITION OF spread FOR VALUES WITH (MODULUS 8, REMAINDER %1$s)', i); END LOOP; END $$;
	INSERT INTO spread SELECT generate_series(1, 1001);
	INSERT INTO many SELECT generate_series(1, 10001)`

func counterLock(id int) string {
	return fmt.Sprintf("SELECT n FROM counter WHERE id = %d FOR UPDATE", id)
}

// rowWaits is two sessions of an ordinary role on nodes 1 and 2, and one that watches them.
type rowWaits struct {
	*testing.T
	c                      *testcluster.Cluster
	holder, waiter, viewer *pgx.Conn
}

// awaitWaiter returns when mtm.locks shows that the waiter waits for a row of the holder.
func (w rowWaits) awaitWaiter() {
	w.Helper()
	awaitRows(w.T, w.c, w.viewer, "SELECT format('%s %s', node, blocking_nodes) FROM mtm.locks WHERE locktype = 'tuple' AND scope = 'cluster' AND NOT granted", "2 {1}")
}

// behind runs read on the waiter, which must wait until the holder has added one to counter 1. It gives the new value.
func (w rowWaits) behind(read func() error) int {
	w.Helper()
	sendEach(w.T, w.holder, "BEGIN", counterLock(1))
	done := make(chan error, 1)
	go func() { done <- read() }()
	w.awaitWaiter()
	n := one[int](w, w.holder, "UPDATE counter SET n = n + 1 WHERE id = 1 RETURNING n")
	sendEach(w.T, w.holder, "COMMIT")
	require.NoError(w, <-done)
	return n
}

func (w rowWaits) fails(code, sql string) {
	w.Helper()
	err := sendOnce(w.T, w.waiter, sql)
	require.Equal(w, code, sqlState(err), "%s: %v", sql, err)
}

func TestLockingSelectsWaitAcrossNodes(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	viewer := c.Node(3).Connect()
	execAll(t, viewer, "CREATE ROLE app LOGIN; GRANT CREATE ON SCHEMA public TO app")
	var warnings []string
	holder := connectAs(t, c.Node(1), "app", nil, func(n *pgconn.Notice) { warnings = append(warnings, n.Message) })
	waiter := connectAs(t, c.Node(2), "app", map[string]string{"mtm.turns": "off"}, nil) // a locking clause must wait even so
	execSQL(t, holder, rowWaitTables)
	run := func(name string, test func(rowWaits)) {
		t.Run(name, func(t *testing.T) {
			defer sendEach(t, waiter, "ROLLBACK", "RESET ALL")
			defer sendEach(t, holder, "ROLLBACK")
			test(rowWaits{t, c.For(t), holder, waiter, viewer})
		})
	}
	run("the waiter reads the new version", readsNewVersion) // first: node 1 has locked alone so far
	run("an undone run leaves nothing", undoneRunLeavesNothing)
	run("an error of an old version does not count", errorOfOldVersion)
	run("a statement that is replaced is not run again", replacedStatement)
	run("an Execute that comes after its Bind", executeAfterBind)
	run("a statement that the other protocol has prepared", otherProtocol)
	run("a slow waiter does not fail the holder", slowWaiter)
	run("nor does one that cannot be repeated", unrepeatableWaiter)
	run("a slow run is long work against a plain writer", slowRunKeepsFreeRows)
	run("a slow worker gets jobs beside a quick one", slowWorkerGetsJobs)
	run("mtm.locks shows who lets a statement go first", goesFirst)
	run("only the last run reports settings", reportsLastSettings)
	run("a table that is filled by a locking query", fillsTable)
	run("a row that the holder has locked before", lockedBefore)
	run("a row that the waiter has locked before", waiterLockedBefore)
	run("earlier locks leave room", earlierLocksLeaveRoom)
	run("a slow table delays no other", slowTable)
	run("a table in the schema of another role", func(w rowWaits) {
		execSQL(w, viewer, "CREATE SCHEMA lent AUTHORIZATION app; CREATE TABLE lent.t AS SELECT 1 AS id; GRANT ALL ON lent.t TO app")
		sendEach(w.T, holder, "BEGIN", "SELECT FROM lent.t FOR UPDATE")
		w.fails("55P03", "SELECT FROM lent.t FOR UPDATE NOWAIT")
	})
	run("SKIP LOCKED and NOWAIT", skipsOrFails)
	run("SKIP LOCKED behind many rows", skipsMany)
	run("modes", conflictsByMode)
	run("a share lock passes a waiter", sharePassesWaiter)
	run("all runs share one statement_timeout", oneTimeout)
	run("timeouts and cancel requests", waitEnds)
	run("PostgreSQL shows the wait, and can cancel it", waitsInPostgres)
	run("a cancel request at the end of the wait leaves no lock", cancelledAtEnd)
	run("a role that may not take advisory locks", func(w rowWaits) {
		const lock = "EXECUTE ON FUNCTION pg_advisory_xact_lock_shared(int8)"
		execSQL(w, viewer, "REVOKE "+lock+" FROM public")
		defer execSQL(w, viewer, "GRANT "+lock+" TO public")
		sendEach(w.T, holder, "BEGIN", counterLock(1))
		sendEach(w.T, waiter, "SET lock_timeout = '300ms'")
		w.fails("55P03", counterLock(1))
	})
	run("savepoints", releasesWithSavepoint)
	run("deadlock", endsRowDeadlock)
	run("too many rows", func(w rowWaits) {
		sendEach(w.T, waiter, "BEGIN", "SELECT FROM many WHERE id = 1 FOR SHARE") // or the holder would need no keys
		sendEach(w.T, holder, "BEGIN", "SELECT FROM many FOR SHARE")
		require.Contains(w, warnings, "some rows are locked only on this node until the transaction commits")
	})
	t.Run("the holder's node is lost", func(t *testing.T) {
		sendEach(t, holder, "BEGIN", counterLock(1))
		done := sendAside(t, waiter, counterLock(1))
		rowWaits{t, c.For(t), holder, waiter, viewer}.awaitWaiter()
		c.For(t).Node(1).KillMtmd()
		require.NoError(t, <-done)
	})
}

func readsNewVersion(w rowWaits) {
	sendEach(w.T, w.waiter, "PREPARE stored AS "+counterLock(1), "PREPARE viewed AS SELECT n FROM above WHERE id = 1",
		"CREATE VIEW later AS TABLE counter", "PREPARE replaced AS SELECT n FROM later WHERE id = 1", "CREATE OR REPLACE VIEW later AS TABLE counter FOR UPDATE")
	for _, tc := range []struct {
		before, read string
		mode         pgx.QueryExecMode
	}{
		{"BEGIN", counterLock(1), pgx.QueryExecModeSimpleProtocol},
		{"BEGIN", counterLock(1), pgx.QueryExecModeCacheStatement},
		{"BEGIN; SELECT 1", counterLock(1), pgx.QueryExecModeSimpleProtocol},
		{"BEGIN; SELECT 1", counterLock(1), pgx.QueryExecModeExec},
		{"SELECT", counterLock(1), pgx.QueryExecModeCacheStatement},
		{"BEGIN", "EXECUTE stored", pgx.QueryExecModeSimpleProtocol},
		{"SELECT", "SELECT n FROM locking WHERE id = 1", pgx.QueryExecModeSimpleProtocol},
		{"BEGIN", "SELECT n FROM above WHERE id = 1", pgx.QueryExecModeCacheStatement},
		{"BEGIN", "EXECUTE replaced", pgx.QueryExecModeSimpleProtocol},
		{"CREATE TEMP VIEW own AS TABLE locking", "SELECT n FROM own WHERE id = 1", pgx.QueryExecModeSimpleProtocol},
		{"BEGIN; CREATE VIEW fresh AS TABLE counter FOR UPDATE; ALTER VIEW fresh RENAME TO renamed", "SELECT n FROM renamed WHERE id = 1", pgx.QueryExecModeExec},
		{"BEGIN", "EXECUTE viewed", pgx.QueryExecModeSimpleProtocol},
		{"BEGIN", "WITH c AS (" + counterLock(1) + ") SELECT max(n) FROM c", pgx.QueryExecModeExec},
	} {
		sendEach(w.T, w.waiter, tc.before)
		var got int
		want := w.behind(func() error { return w.waiter.QueryRow(w.Context(), tc.read, tc.mode).Scan(&got) })
		require.Equal(w, want, got, "%+v", tc)
		sendEach(w.T, w.waiter, "COMMIT")
	}

	sendEach(w.T, w.waiter, "DISCARD TEMP")

	var long string
	want := w.behind(func() error {
		return w.waiter.QueryRow(w.Context(), "SELECT repeat('x', 2000000) || n FROM counter WHERE id = 1 FOR UPDATE").Scan(&long)
	})
	require.Equal(w, fmt.Sprint(want), strings.TrimLeft(long, "x"), "an answer that is too long to keep")

	sendEach(w.T, w.waiter, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT 1")
	var err error
	w.behind(func() error { err = sendOnce(w.T, w.waiter, counterLock(1)); return nil })
	require.Equal(w, "40001", sqlState(err), "its snapshot has the old version")
}

func undoneRunLeavesNothing(w rowWaits) {
	for _, before := range []string{"BEGIN", "BEGIN; INSERT INTO noted VALUES (-1)"} {
		sendEach(w.T, w.waiter, "DELETE FROM noted", before)
		want := w.behind(func() error { return sendOnce(w.T, w.waiter, "INSERT INTO noted "+counterLock(1)) })
		sendEach(w.T, w.waiter, "COMMIT")
		require.Equal(w, []int{want}, one[[]int](w, w.viewer, "SELECT array_agg(n) FROM noted WHERE n >= 0"))
		require.Equal(w, strings.Count(before, "INSERT"), one[int](w, w.viewer, "SELECT count(*) FROM noted WHERE n < 0"))
	}
}

func errorOfOldVersion(w rowWaits) {
	for _, before := range []string{"BEGIN", "BEGIN; SELECT 1"} {
		old := one[int](w, w.viewer, "SELECT n FROM counter WHERE id = 1")
		sendEach(w.T, w.waiter, before)
		w.behind(func() error {
			return sendOnce(w.T, w.waiter, fmt.Sprintf("SELECT 1 / (n - %d) FROM (%s) c", old, counterLock(1)))
		})
		w.fails("22012", fmt.Sprintf("SELECT 1 / (n - n) FROM (%s) c", counterLock(2)))
		sendEach(w.T, w.waiter, "ROLLBACK")
	}
}

func replacedStatement(w rowWaits) {
	sendEach(w.T, w.waiter, "DELETE FROM noted")
	sendEach(w.T, w.holder, "BEGIN", counterLock(1))
	done := make(chan error, 1)
	go func() {
		_, err := w.exchange(&pgproto3.Parse{Query: counterLock(1)}, &pgproto3.Bind{DestinationPortal: "p"}, &pgproto3.Parse{Query: "INSERT INTO noted VALUES (0)"},
			&pgproto3.Execute{Portal: "p"}, &pgproto3.Bind{}, &pgproto3.Execute{})
		done <- err
	}()
	w.awaitWaiter()
	sendEach(w.T, w.holder, "ROLLBACK")
	require.NoError(w, <-done)
	require.Equal(w, 1, one[int](w, w.viewer, "SELECT count(*) FROM noted"))
}

func skipsOrFails(w rowWaits) {
	for _, table := range []string{"counter", "counters", "keyless", "parted", "guarded"} {
		next := "SELECT id FROM " + table + " ORDER BY id LIMIT 1 FOR UPDATE"
		sendEach(w.T, w.holder, "BEGIN", "SELECT FROM "+table+" WHERE id < 3 FOR UPDATE")
		sendEach(w.T, w.waiter, "BEGIN")
		require.Equal(w, 3, one[int](w, w.waiter, next+" SKIP LOCKED"), table)
		require.Zero(w, one[int](w, w.viewer, "SELECT count(*) FROM ("+next+" SKIP LOCKED) t"), table)
		w.fails("55P03", next+" NOWAIT")
		sendEach(w.T, w.waiter, "ROLLBACK")
		sendEach(w.T, w.holder, "ROLLBACK")
	}

	sendEach(w.T, w.holder, "BEGIN", counterLock(1), "SELECT FROM twins LIMIT 1 FOR UPDATE")
	require.Zero(w, one[int](w, w.waiter, "SELECT count(*) FROM (SELECT FROM twins LIMIT 1 FOR UPDATE SKIP LOCKED) t"), "nothing tells equal rows apart")
	sendEach(w.T, w.waiter, "BEGIN", "DECLARE c CURSOR FOR SELECT id FROM counter ORDER BY id FOR UPDATE SKIP LOCKED")
	w.fails("40001", "FETCH c") // a cursor cannot go back, and must not give the row
}

func conflictsByMode(w rowWaits) {
	modes := []string{"KEY SHARE", "SHARE", "NO KEY UPDATE", "UPDATE"}
	for i, held := range modes {
		sendEach(w.T, w.holder, "BEGIN", "SELECT FROM counter WHERE id = 1 FOR "+held)
		for j, asked := range modes {
			want := "55P03"
			if i+j < 3 {
				want = ""
			}
			w.fails(want, "SELECT FROM counter WHERE id = 1 FOR "+asked+" NOWAIT")
		}
		sendEach(w.T, w.holder, "ROLLBACK")
	}
}

func waitEnds(w rowWaits) {
	sendEach(w.T, w.holder, "BEGIN", counterLock(1))
	for setting, code := range map[string]string{"lock_timeout": "55P03", "statement_timeout": "57014"} {
		sendEach(w.T, w.waiter, "BEGIN", "SET LOCAL "+setting+" = '300ms'")
		w.fails(code, counterLock(1))
		w.fails("25P02", "SELECT 1")
		sendEach(w.T, w.waiter, "ROLLBACK")
	}
	sendEach(w.T, w.waiter, "BEGIN", "SAVEPOINT s")
	done := sendAside(w.T, w.waiter, counterLock(1))
	w.awaitWaiter()
	require.NoError(w, w.waiter.PgConn().CancelRequest(w.Context()))
	require.Equal(w, "57014", sqlState(<-done))
	sendEach(w.T, w.waiter, "ROLLBACK TO s", counterLock(2), "ROLLBACK")
}

func waitsInPostgres(w rowWaits) {
	direct, pid := w.c.Node(2).ConnectPg(), w.waiter.PgConn().PID()
	sendEach(w.T, w.holder, "BEGIN", counterLock(1))
	for range 10 {
		done := sendAside(w.T, w.waiter, counterLock(1))
		w.awaitWaiterIn(direct, "advisory")
		require.True(w, one[bool](w, direct, "SELECT pg_cancel_backend($1)", pid))
		require.Equal(w, "57014", sqlState(<-done))
	}

	done := sendAside(w.T, w.waiter, counterLock(1))
	w.awaitWaiterIn(direct, "advisory")
	require.True(w, one[bool](w, direct, "SELECT pg_terminate_backend((pg_blocking_pids($1))[1], 60000)", pid))
	w.awaitWaiterIn(direct, "advisory") // behind the gateway's next connection
	require.Equal(w, "tuple: "+counterLock(1), one[string](w, w.viewer, "SELECT string_agg(locktype || ': ' || query, ' ') FROM mtm.locks WHERE NOT granted OR locktype = 'advisory'"))
	sendEach(w.T, w.holder, "ROLLBACK")
	require.NoError(w, <-done)
	require.Zero(w, one[int](w, direct, "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 1"))
}

// cancelledAtEnd has the backend meet a cancel request and the grant of the gateway's advisory lock at once, as when a timeout ends the wait.
func cancelledAtEnd(w rowWaits) {
	direct, pid := w.c.Node(2).ConnectPg(), int(w.waiter.PgConn().PID())
	granted := fmt.Sprintf("SELECT granted::text FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 1 AND pid = %d", pid)
	sendEach(w.T, w.holder, "BEGIN", counterLock(1))
	done := sendAside(w.T, w.waiter, counterLock(1))
	w.awaitWaiterIn(direct, "advisory")
	freezeInWait(w.T, w.c, direct, pid, "Lock")
	sendEach(w.T, w.holder, "ROLLBACK")
	awaitRows(w.T, w.c, direct, granted, "true")
	require.True(w, one[bool](w, direct, "SELECT pg_cancel_backend($1)", pid))
	require.NoError(w, syscall.Kill(pid, syscall.SIGCONT))
	require.Equal(w, "57014", sqlState(<-done))
	require.Zero(w, one[int](w, w.waiter, ownLocks))
}

func releasesWithSavepoint(w rowWaits) {
	sendEach(w.T, w.holder, "BEGIN", counterLock(1), "SAVEPOINT s", counterLock(2))
	done := sendAside(w.T, w.waiter, counterLock(2))
	w.awaitWaiter()
	sendEach(w.T, w.holder, "ROLLBACK TO s")
	require.NoError(w, <-done)
	w.fails("55P03", counterLock(1)+" NOWAIT")
}

func endsRowDeadlock(w rowWaits) {
	sendEach(w.T, w.holder, "BEGIN", counterLock(1))
	sendEach(w.T, w.waiter, "BEGIN", counterLock(2))
	done := sendAside(w.T, w.waiter, counterLock(1))
	w.awaitWaiter()
	states := []string{sqlState(sendOnce(w.T, w.holder, counterLock(2))), sqlState(<-done)}
	require.ElementsMatch(w, []string{"40P01", ""}, states)
}
