package scenario

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// TestClockSetBackDuringAWait: the waiter for an advisory lock sleeps by the time of day. It must get its lock all the same.
func TestClockSetBackDuringAWait(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Nodes: 2, NoProxy: true, FaultDisks: true})
	holder, waiter, direct := c.Node(1).Connect(), c.Node(2).Connect(), c.Node(2).ConnectPg()
	execSQL(t, holder, "CREATE TABLE t AS SELECT 1 AS id")
	pid := one[int](t, waiter, "SELECT pg_backend_pid()")
	sleeping := fmt.Sprintf("SELECT wait_event FROM pg_stat_activity WHERE pid = %d AND wait_event IS NOT NULL", pid)
	hours := 0
	behindTheClock := func(lock, event string) error {
		sendEach(t, holder, "BEGIN", lock)
		sendEach(t, waiter, "BEGIN")
		defer sendEach(t, waiter, "ROLLBACK")
		done := sendAside(t, waiter, lock)
		awaitRows(t, c, direct, sleeping, event)
		hours++
		require.NoError(t, c.Dev().SetDisk(2, fmt.Sprint("clock ", -3600*hours)))
		sendEach(t, holder, "ROLLBACK")
		return <-done
	}
	require.NoError(t, behindTheClock("SELECT FROM t FOR UPDATE", "advisory"))

	const lock = "SELECT pg_advisory_xact_lock(1)"
	require.NoError(t, behindTheClock(lock, "PgSleep"))
	sendEach(t, holder, lock)
}
