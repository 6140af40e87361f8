package scenario

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
)

func detachLetsWritersPass(t *testing.T, c lockedCluster) {
	owner, reader := c.Node(1).Connect(), c.Node(2).Connect()
	execSQL(t, owner, `CREATE TABLE months (id int) PARTITION BY LIST (id);
		CREATE TABLE month1 PARTITION OF months FOR VALUES IN (1); CREATE TABLE month2 PARTITION OF months FOR VALUES IN (2)`)
	const detach = "ALTER TABLE months DETACH PARTITION month1 CONCURRENTLY"
	sendEach(t, reader, "BEGIN", "SELECT FROM months")
	sendEach(t, owner, "SET lock_timeout = '200ms'")
	require.Equal(t, "55P03", sqlState(sendOnce(t, owner, detach)))
	sendEach(t, owner, "RESET lock_timeout")

	writers := []*pgx.Conn{c.Node(1).Connect(), c.Node(2).Connect(), c.Node(3).Connect()}
	pid := one[int](t, owner, "SELECT pg_backend_pid()")
	done := sendAside(t, owner, detach)
	awaitRows(t, c.Cluster, c.direct[1], fmt.Sprintf("SELECT 'waits' FROM pg_stat_activity WHERE pid = %d AND xact_start < now() - interval '1 s'", pid), "waits")
	for _, writer := range writers { // one that queued behind the statement would wait for the reader
		execSQL(t, writer, "INSERT INTO months VALUES (2)")
	}
	sendEach(t, reader, "COMMIT")
	require.NoError(t, <-done)
	requireOnAll(t, c.Cluster, "false", "SELECT relispartition::text FROM pg_class WHERE relname = 'month1'")
}

// detachOutlastsShortReaders: on every node some reader has the table at any moment. The partition's name sorts before its parent's.
func detachOutlastsShortReaders(t *testing.T, c lockedCluster) {
	sendEach(t, c.Node(1).Connect(), "CREATE ROLE retention LOGIN; CREATE SCHEMA retention AUTHORIZATION retention")
	as := func(node int) *pgx.Conn { return connectAs(t, c.Node(node), "retention", nil, nil) }
	owner := as(1)
	sendEach(t, owner, `CREATE TABLE weeks (id int) PARTITION BY LIST (id);
		CREATE TABLE a_week PARTITION OF weeks FOR VALUES IN (1); CREATE TABLE b_week PARTITION OF weeks FOR VALUES IN (2)`)
	var clients errgroup.Group
	var detached atomic.Bool
	var conflicts atomic.Int32
	repeat := func(db *pgx.Conn, statements ...string) {
		clients.Go(func() error {
			for i := 0; !detached.Load(); i++ {
				if err := sendOnce(t, db, statements[i%len(statements)]); sqlState(err) == "40001" {
					conflicts.Add(1)
				} else if err != nil {
					return err
				}
			}
			return sendOnce(t, db, "ROLLBACK")
		})
	}
	for node := 1; node <= 3; node++ {
		for _, seconds := range []string{"0.53", "0.67", "0.79", "0.91"} {
			repeat(as(node), "SELECT count(*), pg_sleep("+seconds+") FROM weeks")
		}
	}
	repeat(as(1), "BEGIN; INSERT INTO weeks VALUES (2); COMMIT", "ROLLBACK")
	awaitRows(t, c.Cluster, c.direct[1], "SELECT 'runs' FROM retention.b_week LIMIT 1", "runs")
	err := sendOnce(t, owner, "ALTER TABLE weeks DETACH PARTITION a_week CONCURRENTLY")
	detached.Store(true)
	require.NoError(t, errors.Join(err, clients.Wait()))
	require.Less(t, conflicts.Load(), int32(4), "the writer queues on its own node, and fails only if it is slow as an attempt begins")
	requireOnAll(t, c.Cluster, "false", "SELECT relispartition::text FROM pg_class WHERE relname = 'a_week'")
}

func detachCancelsAutovacuum(t *testing.T, c lockedCluster) {
	configure := func(sql string) {
		for _, pg := range c.direct {
			execAll(t, pg, sql, "SELECT pg_reload_conf()")
		}
	}
	sendEach(t, c.Node(1).Connect(), "CREATE ROLE pruner LOGIN; CREATE SCHEMA pruner AUTHORIZATION pruner")
	owner := connectAs(t, c.Node(1), "pruner", nil, nil)
	sendEach(t, owner, `CREATE TABLE days (id int, body text) PARTITION BY LIST (id);
		CREATE TABLE day1 PARTITION OF days FOR VALUES IN (1) WITH (autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1, fillfactor = 10)`,
		"INSERT INTO days SELECT 1, repeat('x', 300) FROM generate_series(1, 5000)")
	configure("ALTER SYSTEM SET autovacuum_naptime = 1")
	defer configure("ALTER SYSTEM RESET autovacuum_naptime")
	for _, pg := range c.direct {
		awaitRows(t, c.Cluster, pg, "SELECT 'runs' FROM pg_stat_progress_vacuum WHERE relid = 'pruner.day1'::regclass", "runs")
	}
	sendEach(t, owner, "ALTER TABLE days DETACH PARTITION day1 CONCURRENTLY", "DROP TABLE day1")
	requireOnAll(t, c.Cluster, "0", "SELECT count(*)::text FROM pg_class WHERE relname = 'day1'")
}
