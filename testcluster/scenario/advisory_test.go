package scenario

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/testcluster"
)

// TestAdvisoryLocksHoldAcrossNodes proves that an advisory lock has one holder in the cluster.
func TestAdvisoryLocksHoldAcrossNodes(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{})
	execAll(t, c.Node(1).Connect(), "CREATE TABLE turns (n int)", "CREATE TABLE bookings (room int)",
		"CREATE FUNCTION lock_room(k int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock(k); END $$",
		"CREATE FUNCTION keep_room(k int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_lock(k); END $$")
	for _, one := range []struct {
		name string
		test func(*testing.T, *testcluster.Cluster)
	}{
		{"try, shared and unlock", advisoryTries},
		{"holders take turns without an error", advisoryTurns},
		{"of two holders in deferred triggers one commits", advisoryAtCommit},
		{"locks in functions", advisoryInFunctions},
		{"repeats", repeatsLeaveNoTrace},
		{"a prepared transaction keeps its lock", advisoryPrepared},
		{"a holder that is cut off loses the lock", advisoryExclusion},
	} {
		t.Run(one.name, func(t *testing.T) { one.test(t, c.For(t)) })
	}
}

func advisoryTries(t *testing.T, c *testcluster.Cluster) {
	a, b := c.Node(3).Connect(), c.Node(2).Connect()
	for range 10 {
		require.True(t, one[bool](t, a, "SELECT pg_try_advisory_lock($1)", 42))
		require.False(t, one[bool](t, b, "SELECT pg_try_advisory_xact_lock_shared($1)", 42))
		require.True(t, one[bool](t, b, "SELECT pg_try_advisory_xact_lock(0, 42)"), "two integers are another key")
		execSQL(t, a, "INSERT INTO bookings VALUES (42)")
		require.True(t, one[bool](t, a, "SELECT pg_advisory_unlock($1)", 42))
		a, b = b, a
	}
	execAll(t, a, "SELECT pg_advisory_lock_shared(42)")
	execAll(t, b, "SELECT pg_advisory_lock_shared(42)")
	done := make(chan error, 1)
	waiter := c.Node(2).Connect()
	go func() {
		_, err := waiter.Exec(t.Context(), "SELECT pg_advisory_xact_lock(42)")
		done <- err
	}()
	for range 10 { // the waiter is not in the way of the holders' commits
		execAll(t, a, "BEGIN", "INSERT INTO bookings VALUES (42)", "COMMIT")
	}
	require.Empty(t, done)
	execAll(t, a, "DISCARD ALL")
	require.NoError(t, b.Close(t.Context()))
	require.NoError(t, <-done)
}

// advisoryTurns: each holder inserts the number of rows that it sees, so only the lock keeps the numbers distinct.
func advisoryTurns(t *testing.T, c *testcluster.Cluster) {
	const turns, insert = 10, "INSERT INTO turns SELECT count(*) FROM turns"
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	scripts := [][]string{
		{"BEGIN", "SELECT pg_advisory_xact_lock(1)", insert, "COMMIT"},
		{"SELECT pg_advisory_lock(1)", "BEGIN", insert, "COMMIT", "SELECT pg_advisory_unlock(1)"},
	}
	var g errgroup.Group
	for _, n := range c.Nodes() {
		for _, script := range scripts {
			db := n.Connect()
			g.Go(func() error {
				for range turns {
					for _, sql := range script {
						if _, err := db.Exec(ctx, sql); err != nil {
							cancel()
							return fmt.Errorf("node %d, %s: %w", n.ID, sql, err)
						}
					}
				}
				return nil
			})
		}
	}
	require.NoError(t, g.Wait())
	require.Equal(t, turns*len(scripts)*len(c.Nodes()), one[int](t, c.Node(1).Connect(), "SELECT count(DISTINCT n) FROM turns"))
}

// advisoryAtCommit: no trial sees the lock of a deferred trigger, so only the footprint keeps its transaction from committing beside a holder.
func advisoryAtCommit(t *testing.T, c *testcluster.Cluster) {
	execAll(t, c.Node(1).Connect(), "CREATE TABLE late_bookings (room int)",
		"CREATE FUNCTION lock_late() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM lock_room(NEW.room); RETURN NEW; END $$",
		"CREATE CONSTRAINT TRIGGER late AFTER INSERT ON late_bookings INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION lock_late()")
	commit := func(db *pgx.Conn, room int) error {
		_, err := db.Exec(t.Context(), fmt.Sprintf("INSERT INTO bookings VALUES (%d); COMMIT", room))
		return err
	}
	for i, call := range []string{"lock_room", "pg_advisory_xact_lock", "keep_room"} {
		room := 100 + i
		a, b := c.Node(1).Connect(), c.Node(2).Connect()
		execAll(t, a, "BEGIN", fmt.Sprintf("SELECT %s(%d)", call, room))
		execAll(t, b, "BEGIN", fmt.Sprintf("INSERT INTO late_bookings VALUES (%d)", room))
		errB, errA := commit(b, room), commit(a, room)
		require.NoError(t, errA, call)
		require.ElementsMatch(t, []string{sqlState(nil), "40001"}, []string{sqlState(errA), sqlState(errB)}, call)
		require.Equal(t, 1, one[int](t, c.Node(3).Connect(), "SELECT count(*) FROM bookings WHERE room = $1", room))
	}
}

func advisoryPrepared(t *testing.T, c *testcluster.Cluster) {
	a := c.Node(1).Connect()
	execAll(t, a, "SELECT pg_advisory_lock(8)", "BEGIN", "SELECT pg_advisory_xact_lock(7)", "INSERT INTO bookings VALUES (7)", "PREPARE TRANSACTION 'room'")
	for _, n := range c.Nodes() {
		require.False(t, one[bool](t, n.Connect(), "SELECT pg_try_advisory_xact_lock(7)"), "node %d", n.ID)
	}
	execAll(t, a, "COMMIT PREPARED 'room'")
	execAll(t, c.Node(2).Connect(), "SELECT pg_advisory_xact_lock(7)")
}

func advisoryExclusion(t *testing.T, c *testcluster.Cluster) {
	lost, kept, next := c.Node(1).Connect(), c.Node(2).Connect(), c.Node(3).Connect()
	execAll(t, lost, "SELECT pg_advisory_lock(9)")
	execAll(t, kept, "SELECT pg_advisory_lock(10)")
	c.Partition("1/2,3")
	await(t, c, "the lock of the excluded node", func() error {
		_, err := next.Exec(t.Context(), "SELECT pg_advisory_lock(9)")
		return err
	})
	require.False(t, one[bool](t, next, "SELECT pg_try_advisory_lock(10)"))
	c.Heal()
	c.WaitOnline()
	execAll(t, next, "SELECT pg_advisory_unlock(9)")
	_, err := lost.Exec(t.Context(), "INSERT INTO bookings VALUES (9)")
	require.Error(t, err)
	require.True(t, lost.IsClosed())
	execAll(t, kept, "INSERT INTO bookings VALUES (10)")
	require.Zero(t, one[int](t, next, "SELECT count(*) FROM bookings WHERE room = 9"))
}
