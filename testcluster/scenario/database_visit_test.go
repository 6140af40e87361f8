package scenario

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// TestOwnSessionsDoNotFailAnOrder has an apply worker connect to a database after an order has found that without sessions.
func TestOwnSessionsDoNotFailAnOrder(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Nodes: 2, NoProxy: true, AllDatabases: true})
	home := c.Node(1).Connect()
	execSQL(t, home, "CREATE DATABASE former")
	execVisiting(t, c.In("former").Node(2), "CREATE TABLE t (id int PRIMARY KEY)")

	blocker := c.Node(1).HoldTable("said")
	renamed := sendAside(t, home, "ALTER DATABASE former RENAME TO latter")
	await(t, c, "the order's wait for the lock", func() error {
		if !one[bool](t, blocker, "SELECT EXISTS (SELECT FROM pg_locks WHERE relation = 'mtm.said'::regclass AND NOT granted)") {
			return errors.New("it does not wait")
		}
		return nil
	})
	execVisiting(t, c.In("former").Node(2), "INSERT INTO t VALUES (1)")
	sendEach(t, blocker, "ROLLBACK")

	require.NoError(t, <-renamed)
	for _, n := range c.In("latter").Nodes() {
		require.Equal(t, 1, one[int](t, n.ConnectPg(), "SELECT count(*) FROM t"))
	}
}
