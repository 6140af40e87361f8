package scenario

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
)

// These are parts of TestLockingSelectsWaitAcrossNodes: the waiter has locked a row on its node, and is slow to ask for it in the cluster.

// slowRows is how many rows slowLock locks.
const slowRows = 5

// slowLock holds its rows until it is cancelled, unless all have that value.
func slowLock(value int) string {
	return fmt.Sprintf("WITH mine AS MATERIALIZED (SELECT n FROM many WHERE id <= %d ORDER BY id FOR UPDATE) "+
		"SELECT pg_sleep(60 * count(*) FILTER (WHERE n IS DISTINCT FROM %d)) FROM mine", slowRows, value)
}

// asLongWork begins the waiter's block.
func (w rowWaits) asLongWork() (end func()) {
	sendEach(w.T, w.waiter, "SELECT pg_advisory_lock(7)", "BEGIN")
	return func() { sendEach(w.T, w.waiter, "ROLLBACK", "SELECT pg_advisory_unlock(7)") }
}

// awaitWaiterIn returns when the waiter's process has that wait event.
func (w rowWaits) awaitWaiterIn(direct *pgx.Conn, event string) {
	w.Helper()
	awaitRows(w.T, w.c, direct, fmt.Sprintf("SELECT coalesce(wait_event, '') FROM pg_stat_activity WHERE pid = %d", w.waiter.PgConn().PID()), event)
}

func slowWaiter(w rowWaits) {
	direct, holders := w.c.Node(2).ConnectPg(), make([]*pgx.Conn, slowRows)
	for i := range holders {
		holders[i] = w.c.Node(1).Connect()
	}
	for value, other := range []string{"", " WHERE NOT EXISTS (SELECT FROM noted WHERE false FOR UPDATE SKIP LOCKED)"} {
		end := w.asLongWork()
		for i, holder := range holders {
			row := fmt.Sprint(" WHERE id = ", i+1)
			sendEach(w.T, holder, "BEGIN", "SELECT FROM many"+row+" FOR UPDATE", fmt.Sprint("UPDATE many SET n = ", value, row))
		}
		done := sendAside(w.T, w.waiter, slowLock(value)+other)
		for _, holder := range holders {
			w.awaitWaiterIn(direct, "PgSleep")
			sendEach(w.T, holder, "COMMIT")
		}
		require.NoError(w, <-done, other)
		end()
	}
}

func unrepeatableWaiter(w rowWaits) {
	defer w.asLongWork()()
	sendEach(w.T, w.waiter, "DECLARE once CURSOR FOR "+counterLock(1))
	w.behind(func() error {
		if err := sendOnce(w.T, w.waiter, "FETCH once"); sqlState(err) != "40001" {
			return fmt.Errorf("the waiter got %v", err)
		}
		return nil
	})

	sendEach(w.T, w.waiter, "ROLLBACK", "BEGIN", "DECLARE slow CURSOR FOR "+slowLock(8))
	sendEach(w.T, w.holder, "BEGIN", "SELECT FROM many WHERE id = 1 FOR UPDATE", "UPDATE many SET n = 8 WHERE id = 1")
	done := sendAside(w.T, w.waiter, "FETCH slow")
	w.awaitWaiterIn(w.c.Node(2).ConnectPg(), "PgSleep")
	sendEach(w.T, w.holder, "COMMIT")
	require.Equal(w, "40001", sqlState(<-done))
}

func slowRunKeepsFreeRows(w rowWaits) {
	defer w.asLongWork()()
	done := sendAside(w.T, w.waiter, slowLock(9))
	w.awaitWaiterIn(w.c.Node(2).ConnectPg(), "PgSleep")
	const write = "UPDATE many SET n = 9 WHERE id = 1"
	sendEach(w.T, w.holder, "BEGIN", "SET LOCAL mtm.turns = off", write)
	require.Equal(w, "40001", sqlState(sendOnce(w.T, w.holder, "COMMIT")), "a writer without turns does not hold the row")
	sendEach(w.T, w.holder, "BEGIN", "SET LOCAL lock_timeout = '100ms'")
	require.Equal(w, "55P03", sqlState(sendOnce(w.T, w.holder, write)), "any other writer waits for it")
	sendEach(w.T, w.holder, "ROLLBACK")
	require.NoError(w, w.waiter.PgConn().CancelRequest(w.Context()))
	require.Equal(w, "57014", sqlState(<-done))
	sendEach(w.T, w.holder, "SELECT FROM many WHERE id = 1 FOR UPDATE") // its keys are free again
}

// slowWorkerGetsJobs has the holder take the head of a queue again and again, sooner than a run of the waiter ends.
func slowWorkerGetsJobs(w rowWaits) {
	execSQL(w, w.holder, "CREATE TABLE jobs (id int PRIMARY KEY); INSERT INTO jobs SELECT generate_series(1, 10000)")
	const head = "SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE"
	ctx, stop := context.WithCancel(w.Context())
	var quick errgroup.Group
	quick.Go(func() (err error) {
		for err == nil && ctx.Err() == nil {
			err = sendOnce(w.T, w.holder, "BEGIN; "+counterLock(1)+"; DELETE FROM jobs WHERE id = ("+head+" SKIP LOCKED); SELECT pg_sleep(0.02); COMMIT")
		}
		return err
	})
	defer func() {
		stop()
		require.NoError(w, quick.Wait())
	}()
	awaitRows(w.T, w.c, w.viewer, "SELECT (min(id) > 1)::text FROM jobs", "true")
	sendEach(w.T, w.waiter, "SET statement_timeout = '1min'")
	for _, claim := range []string{head + " SKIP LOCKED", head} {
		sendEach(w.T, w.waiter, "BEGIN")
		id := one[int](w, w.waiter, "SELECT id + length(pg_sleep(0.15)::text) FROM ("+claim+") j")
		require.Equal(w, id, one[int](w, w.waiter, "DELETE FROM jobs WHERE id = $1 RETURNING id", id))
		sendEach(w.T, w.waiter, "COMMIT")
	}
}

// goesFirst has each run of the waiter find another row of a queue held, until a bystander has to let it go first.
func goesFirst(w rowWaits) {
	execSQL(w, w.holder, "CREATE TABLE relay AS SELECT generate_series(1, 99) AS id; ALTER TABLE relay ADD PRIMARY KEY (id)")
	holders := make([]*pgx.Conn, 10)
	for i := range holders {
		holders[i] = w.c.Node(1).Connect()
		sendEach(w.T, holders[i], "BEGIN", fmt.Sprint("DELETE FROM relay WHERE id = (SELECT id FROM relay WHERE id = ", i+1, " FOR UPDATE)"))
	}
	done := sendAside(w.T, w.waiter, "SELECT pg_sleep(0.05) FROM (SELECT FROM relay ORDER BY id LIMIT 1 FOR UPDATE) j")
	const shown = "SELECT EXISTS (SELECT FROM mtm.locks WHERE locktype = 'retry' AND object = 'public.relay' AND node = 1 AND blocking_nodes = '{2}')"
	var aside <-chan error
	seen := false
	for _, holder := range holders {
		if !seen {
			awaitRows(w.T, w.c, w.viewer, "SELECT blocking_pids::text FROM mtm.locks WHERE locktype = 'tuple'", fmt.Sprintf("{%d}", holder.PgConn().PID()))
			aside = sendAside(w.T, w.holder, "SELECT FROM relay WHERE id = 99 FOR UPDATE")
			await(w.T, w.c, "the bystander's wait or end", func() error {
				if seen = one[bool](w, w.viewer, shown); seen || len(aside) > 0 {
					return nil
				}
				return errors.New("it runs")
			})
		}
		sendEach(w.T, holder, "COMMIT")
	}
	require.NoError(w, <-done)
	require.NoError(w, <-aside)
	require.True(w, seen)
}
