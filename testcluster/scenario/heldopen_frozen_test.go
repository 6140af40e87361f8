package scenario

import (
	"slices"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// openCommitFreezes: the node can commit nothing before that backend has, so it leaves the cluster until then.
func openCommitFreezes(t *testing.T, c *testcluster.Cluster) {
	m, other := newMover(t, c), c.Node(1).Connect()
	defer m.drop(t)
	db := m.db
	execAll(t, other, "CREATE TABLE open_frozen (n int PRIMARY KEY)", "GRANT ALL ON open_frozen TO mover")
	far := m.readUnseen(t)
	execSQL(t, db, "INSERT INTO open_frozen VALUES (1)")
	require.NoError(t, syscall.Kill(far, syscall.SIGSTOP))
	defer func() { _ = syscall.Kill(far, syscall.SIGCONT) }()
	answer := commitUntil(t, c, db, "Extension", "PostgresFdwGetResult")
	pid := int(db.PgConn().PID())
	require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
	defer func() { _ = syscall.Kill(pid, syscall.SIGCONT) }()
	behind := other.PgConn().Exec(t.Context(), "INSERT INTO open_frozen VALUES (2)")

	c.Node(2).WaitFor("the others to go on without node 1", func(s testcluster.Status) bool {
		return s.Status == "online" && !slices.Contains(s.GenMembers, 1)
	})
	c.Node(1).WaitFor("node 1 to say that it does not serve", func(s testcluster.Status) bool { return s.Status != "online" })
	execSQL(t, c.Node(2).Connect(), "INSERT INTO open_frozen VALUES (3)")

	require.NoError(t, syscall.Kill(pid, syscall.SIGCONT))
	_, _ = answer.Close(), behind.Close() // either may be told that its outcome is unknown
	c.WaitOnline()
	const rows = "SELECT array_agg(n ORDER BY n) FROM open_frozen"
	want := one[[]int](t, c.Node(2).Connect(), rows)
	require.Subset(t, want, []int{1, 3})
	for _, n := range c.Nodes() {
		require.Equal(t, want, one[[]int](t, n.Connect(), rows), "node %d", n.ID)
	}
}
