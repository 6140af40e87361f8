package scenario

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// lockedCluster is a cluster, with a direct connection to each node for looking at its locks.
type lockedCluster struct {
	*testcluster.Cluster
	direct map[int]*pgx.Conn
}

func TestTableLocksHoldOnAllNodes(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Nodes: 3})
	direct := map[int]*pgx.Conn{}
	for _, n := range c.Nodes() {
		direct[n.ID] = n.ConnectPg()
	}
	for _, test := range []struct {
		name string
		run  func(*testing.T, lockedCluster)
	}{
		{"writers queue", tableWritersQueue},
		{"every way to send it", tableLocksInEveryProtocol},
		{"DDL waits for an open writer", tableDDLWaitsForWriter},
		{"DDL of two nodes queues", tableDDLQueues},
		{"limits of the wait", tableLockWaitLimits},
		{"release", tableLocksAreReleased},
		{"what is left out", tableLocksLeaveOut},
		{"snapshot follows the lock", tableLockPrecedesSnapshot},
		{"hidden locks travel", tableHiddenLocksTravel},
		{"the later creator of a name waits", laterCreatorWaits},
		{"a function catches the later creator's error", creatorCatchesTheError},
		{"waits for a name end", nameWaitsEnd},
		{"nested DDL waits for a reader", nestedDDLWaitsForReader},
		{"NOWAIT in code does not wait", nestedNoWait},
		{"a view's DDL passes a queued reader", viewDDLPassesQueuedReader},
		{"nested DDL deadlocks", nestedDDLDeadlocks},
		{"nested DDL that is undone unlocks", undoneNestedDDLUnlocks},
		{"nested DDL locks no other table", nestedDDLLocksNoOtherTable},
		{"migrations beside blocks", tableMigrationsBesideBlocks},
		{"DETACH CONCURRENTLY lets writers pass", detachLetsWritersPass},
		{"DETACH CONCURRENTLY outlasts short readers", detachOutlastsShortReaders},
		{"DETACH CONCURRENTLY cancels autovacuum", detachCancelsAutovacuum},
		{"origin dies", tableLockOriginDies},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, lockedCluster{c.For(t), direct}) })
	}
	c.RequireEqual()
}

// sendOnce runs sql without a retry.
func sendOnce(t *testing.T, db *pgx.Conn, sql string) error {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	_, err := db.Exec(ctx, sql)
	return err
}

// sendEach runs statements one by one, without a retry.
func sendEach(t *testing.T, db *pgx.Conn, statements ...string) {
	t.Helper()
	for _, sql := range statements {
		err := sendOnce(t, db, sql)
		require.NoError(t, err, "%s\n%s", detailOf(err), sql)
	}
}

// sendAside runs sql in the background.
func sendAside(t *testing.T, db *pgx.Conn, sql string) <-chan error {
	done := make(chan error, 1)
	go func() { done <- sendOnce(t, db, sql) }()
	return done
}

// locks lists the locks on a table of one node, waiting ones with a question mark.
func (c lockedCluster) locks(t *testing.T, node int, table string) string {
	return one[string](t, c.direct[node], `SELECT coalesce(string_agg(mode || CASE WHEN granted THEN '' ELSE '?' END, ' ' ORDER BY granted DESC, mode), '')
		FROM pg_locks WHERE relation = to_regclass($1)`, table)
}

func (c lockedCluster) awaitRows(t *testing.T, node int, table, want string) {
	t.Helper()
	await(t, c.Cluster, fmt.Sprintf("locks %q on node %d", want, node), func() error {
		if got := c.locks(t, node, table); got != want {
			return fmt.Errorf("it has %q", got)
		}
		return nil
	})
}

func tableWritersQueue(t *testing.T, c lockedCluster) {
	migration, writer := c.Node(1).Connect(), c.Node(2).Connect()
	sendEach(t, migration, "CREATE TABLE queued (id int PRIMARY KEY); CREATE TABLE beside (id int PRIMARY KEY)", "BEGIN", "ALTER TABLE queued ADD v int DEFAULT 7")
	sendEach(t, writer, "BEGIN")
	written := sendAside(t, writer, "INSERT INTO queued VALUES (1)")
	c.awaitRows(t, 2, "queued", "AccessExclusiveLock RowExclusiveLock?")
	sendEach(t, c.Node(3).Connect(), "INSERT INTO beside VALUES (1)")
	sendEach(t, migration, "COMMIT")
	require.NoError(t, <-written)
	sendEach(t, writer, "COMMIT")
	require.Equal(t, 7, one[int](t, migration, "SELECT v FROM queued"))
}

func tableLocksInEveryProtocol(t *testing.T, c lockedCluster) {
	db := c.Node(1).Connect()
	sendEach(t, db, `CREATE SCHEMA "Odd s"; CREATE TABLE "Odd s"."t 1" (id int PRIMARY KEY) PARTITION BY LIST (id);
		CREATE TABLE leaf PARTITION OF "Odd s"."t 1" DEFAULT; CREATE INDEX leaf_i ON leaf (id)`, `SET search_path = "Odd s", public`)
	for sql, want := range map[string]string{
		`LOCK "t 1" IN SHARE MODE`:   "ShareLock",
		`TRUNCATE "t 1"`:             "AccessExclusiveLock",
		`CREATE INDEX ON "t 1" (id)`: "ShareLock",
		`DROP INDEX leaf_i`:          "AccessExclusiveLock",
	} {
		for way, send := range map[string]func() error{
			"simple":  func() error { return sendOnce(t, db, sql) },
			"several": func() error { return sendOnce(t, db, "SELECT 1; "+sql) },
			"extended": func() error {
				return db.PgConn().ExecParams(t.Context(), sql, nil, nil, nil, nil).Read().Err
			},
		} {
			sendEach(t, db, "BEGIN")
			require.NoError(t, send(), "%s: %s", way, sql)
			require.Equal(t, want, c.locks(t, 3, "leaf"), "%s: %s", way, sql)
			sendEach(t, db, "ROLLBACK")
			c.awaitRows(t, 3, "leaf", "")
		}
	}
}

func tableDDLWaitsForWriter(t *testing.T, c lockedCluster) {
	migration, writer := c.Node(1).Connect(), c.Node(2).Connect()
	sendEach(t, migration, "CREATE TABLE awaited (id int PRIMARY KEY)")
	sendEach(t, writer, "BEGIN", "INSERT INTO awaited VALUES (1)", becomeLong)
	altered := sendAside(t, migration, "ALTER TABLE awaited ADD v int")
	c.awaitRows(t, 2, "awaited", "RowExclusiveLock AccessExclusiveLock?")
	c.awaitRows(t, 3, "awaited", "AccessExclusiveLock")
	sendEach(t, writer, "COMMIT")
	require.NoError(t, <-altered)
	require.Equal(t, 1, one[int](t, c.Node(3).Connect(), "SELECT count(*) FROM awaited WHERE v IS NULL"))
}

func tableDDLQueues(t *testing.T, c lockedCluster) {
	first, second, third := c.Node(1).Connect(), c.Node(2).Connect(), c.Node(1).Connect()
	sendEach(t, first, "CREATE TABLE twice (id int PRIMARY KEY)", "BEGIN", "ALTER TABLE twice ADD a int")
	sendEach(t, second, "BEGIN")
	remote, local := sendAside(t, second, "ALTER TABLE twice ADD b int; COMMIT"), sendAside(t, third, "ALTER TABLE twice ADD c int")
	c.awaitRows(t, 1, "twice", "AccessExclusiveLock AccessExclusiveLock?")
	c.awaitRows(t, 2, "twice", "AccessExclusiveLock AccessExclusiveLock?")
	sendEach(t, first, "COMMIT")
	require.NoError(t, <-remote)
	require.NoError(t, <-local)
	sendEach(t, c.Node(3).Connect(), "SELECT a, b, c FROM twice")
}

func tableLockWaitLimits(t *testing.T, c lockedCluster) {
	db, reader := c.Node(1).Connect(), c.Node(2).Connect()
	sendEach(t, db, "CREATE TABLE busy (id int PRIMARY KEY)")
	sendEach(t, reader, "BEGIN", "TABLE busy")
	fails := func(code string, err error) {
		t.Helper()
		require.Equal(t, code, sqlState(err), "%v", err)
		sendEach(t, db, "ROLLBACK", "RESET ALL")
		c.awaitRows(t, 2, "busy", "AccessShareLock")
		c.awaitRows(t, 3, "busy", "")
	}
	sendEach(t, db, "BEGIN")
	fails("55P03", sendOnce(t, db, "LOCK busy NOWAIT"))
	sendEach(t, db, "SET lock_timeout = 100")
	fails("55P03", sendOnce(t, db, "TRUNCATE busy"))
	sendEach(t, db, "SET lock_timeout = 100")
	fails("55P03", db.PgConn().ExecParams(t.Context(), "DROP TABLE busy", nil, nil, nil, nil).Read().Err)
	sendEach(t, db, "SET lock_timeout = 100")
	fails("55P03", sendOnce(t, db, "BEGIN; LOCK busy; COMMIT"))
	fails("57014", sendOnce(t, db, "BEGIN; SET LOCAL statement_timeout = 300; DROP TABLE busy"))
	dropped := sendAside(t, db, "DROP TABLE busy")
	c.awaitRows(t, 2, "busy", "AccessShareLock AccessExclusiveLock?")
	require.NoError(t, db.PgConn().CancelRequest(t.Context()))
	fails("57014", <-dropped)
	sendEach(t, reader, "COMMIT")
	sendEach(t, db, "DROP TABLE busy")
}

func tableLocksAreReleased(t *testing.T, c lockedCluster) {
	db := c.Node(1).Connect()
	sendEach(t, db, "CREATE TABLE outer1 (id int PRIMARY KEY); CREATE TABLE outer2 (id int PRIMARY KEY)", "BEGIN", "LOCK outer1", "SAVEPOINT s", "LOCK outer2")
	require.Equal(t, "AccessExclusiveLock", c.locks(t, 2, "outer2"))
	sendEach(t, db, "ROLLBACK TO s")
	c.awaitRows(t, 2, "outer2", "")
	require.Equal(t, "AccessExclusiveLock", c.locks(t, 2, "outer1"))
	sendEach(t, db, "RELEASE s")
	require.Error(t, sendOnce(t, db, "SELECT 1/0"))
	c.awaitRows(t, 2, "outer1", "")

	sendEach(t, db, "ROLLBACK", "BEGIN", "LOCK outer1 IN SHARE MODE", "COMMIT")
	c.awaitRows(t, 2, "outer1", "")
	sendEach(t, db, "BEGIN", "LOCK outer1")
	require.NoError(t, db.Close(t.Context()))
	c.awaitRows(t, 2, "outer1", "")
	sendEach(t, c.Node(2).Connect(), "DROP TABLE outer1, outer2")
}

// A reader on node 2 would keep each of these statements waiting, if it locked the table there.
func tableLocksLeaveOut(t *testing.T, c lockedCluster) {
	db, reader := c.Node(1).Connect(), c.Node(2).Connect()
	sendEach(t, db, "CREATE TABLE guarded (id int PRIMARY KEY); CREATE TABLE scratch (id int); CREATE TABLE own (id int PRIMARY KEY); CREATE ROLE stranger",
		"SELECT mtm.make_table_local('own'), mtm.make_table_local('scratch')", "ALTER TABLE scratch SET UNLOGGED")
	sendEach(t, reader, "BEGIN", "SELECT FROM guarded, scratch, own")
	sendEach(t, db, "BEGIN", "LOCK scratch, own", "COMMIT", "SET ROLE stranger")
	for _, sql := range []string{"BEGIN; LOCK guarded", "TRUNCATE guarded", "ALTER TABLE guarded ADD v int", "DROP INDEX guarded_pkey"} {
		require.Equal(t, "42501", sqlState(sendOnce(t, db, sql)), sql)
		sendEach(t, db, "ROLLBACK")
	}
	sendEach(t, db, "RESET ROLE", "CREATE TEMP TABLE guarded (id int)", "TRUNCATE guarded", "BEGIN", "LOCK guarded", "COMMIT", "DROP TABLE guarded")
	sendEach(t, reader, "COMMIT")
}

func tableLockPrecedesSnapshot(t *testing.T, c lockedCluster) {
	db, writer := c.Node(1).Connect(), c.Node(2).Connect()
	sendEach(t, db, "CREATE TABLE counted (id int PRIMARY KEY)", "BEGIN")
	sendEach(t, writer, "BEGIN", "INSERT INTO counted VALUES (1)", becomeLong)
	locked := sendAside(t, db, "LOCK counted IN SHARE MODE")
	c.awaitRows(t, 2, "counted", "RowExclusiveLock ShareLock?")
	sendEach(t, writer, "COMMIT")
	require.NoError(t, <-locked)
	sendEach(t, db, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ") // an error after any snapshot
	require.Equal(t, 1, one[int](t, db, "SELECT count(*) FROM counted"))
	sendEach(t, db, "COMMIT")
}

// Both hold the guard table, without a reservation, and insert different rows.
func tableHiddenLocksTravel(t *testing.T, c lockedCluster) {
	first, second := c.Node(1).Connect(), c.Node(2).Connect()
	sendEach(t, first, `CREATE TABLE guard (); CREATE TABLE booked (id int PRIMARY KEY);
		CREATE FUNCTION take_guard() RETURNS void LANGUAGE plpgsql AS 'BEGIN LOCK TABLE guard IN EXCLUSIVE MODE; END'`)
	sendEach(t, first, "BEGIN", "SELECT take_guard()", "INSERT INTO booked VALUES (1)")
	sendEach(t, second, "BEGIN", "DO 'BEGIN LOCK guard IN EXCLUSIVE MODE; END'", "INSERT INTO booked VALUES (2)")
	require.ElementsMatch(t, []string{"", "40001"}, []string{sqlState(sendOnce(t, second, "COMMIT")), sqlState(sendOnce(t, first, "COMMIT"))})
	require.Equal(t, 1, one[int](t, first, "SELECT count(*) FROM booked"))
}

func tableMigrationsBesideBlocks(t *testing.T, c lockedCluster) {
	db := c.Node(1).Connect()
	sendEach(t, db, "CREATE TABLE loaded (id int PRIMARY KEY, n int); INSERT INTO loaded SELECT g, 0 FROM generate_series(1, 3) g")
	var writers sync.WaitGroup
	var stop atomic.Bool
	var commits atomic.Int64
	halt := func() { stop.Store(true); writers.Wait() }
	defer halt()
	for _, n := range c.Nodes() {
		conn := n.Connect()
		writers.Go(func() {
			for !stop.Load() {
				err := execIn(t.Context(), conn, true, fmt.Sprintf("UPDATE loaded SET n = n + 1 WHERE id = %d", n.ID))
				if err == nil {
					commits.Add(1)
				} else if sqlState(err) != "40001" {
					t.Errorf("writer on node %d: %v", n.ID, err)
					return
				}
			}
		})
	}
	for _, job := range [][]string{
		{"ALTER TABLE loaded ADD note text"}, {"CREATE INDEX ON loaded (note)"}, {"ALTER TABLE loaded ALTER n TYPE bigint"},
		{"BEGIN", "LOCK loaded IN SHARE ROW EXCLUSIVE MODE", "UPDATE loaded SET note = 'x'", "ALTER TABLE loaded DROP note", "COMMIT"},
	} {
		before := commits.Load()
		await(t, c.Cluster, "the writers", func() error {
			if n := commits.Load() - before; n < 6 {
				return fmt.Errorf("%d commits", n)
			}
			return nil
		})
		sendEach(t, db, job...)
	}
	halt()
	require.Equal(t, commits.Load(), one[int64](t, db, "SELECT sum(n)::int8 FROM loaded"))
}

func tableLockOriginDies(t *testing.T, c lockedCluster) {
	db, other := c.Node(3).Connect(), c.Node(2).Connect()
	sendEach(t, db, "CREATE TABLE orphaned (id int PRIMARY KEY)", "BEGIN", "LOCK orphaned")
	require.Equal(t, "AccessExclusiveLock", c.locks(t, 2, "orphaned"))
	c.Node(3).FreezeMtmd() // its connections stay open
	c.awaitRows(t, 1, "orphaned", "")
	c.awaitRows(t, 2, "orphaned", "")
	await(t, c.Cluster, "DDL without node 3", func() error { return sendOnce(t, other, "ALTER TABLE orphaned ADD v int") })
	require.NoError(t, db.PgConn().Conn().Close())
	c.Node(3).ThawMtmd()
	c.WaitOnline()
}
