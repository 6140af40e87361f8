package scenario

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// TestALostSlotIsMadeAgain though no new generation follows, and something is prepared that was never captured: two nodes do not go on
// without each other.
func TestALostSlotIsMadeAgain(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Nodes: 2})
	n, other := c.Node(1), c.Node(2).Connect()
	pg := n.ConnectPg()
	execSQL(t, other, "CREATE TABLE lost (id int PRIMARY KEY)")
	n.FreezeMtmd() // it would read the slot again
	execSQL(t, pg, "SELECT pg_terminate_backend(active_pid, 5000) FROM pg_replication_slots")
	execSQL(t, pg, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
	generation := c.Node(2).Status().GenNum
	execSQL(t, pg, fmt.Sprintf("BEGIN READ WRITE; INSERT INTO lost VALUES (1); PREPARE TRANSACTION 'mtm-1-%d-1000'", generation))
	n.KillMtmd()
	n.StartMtmd()
	c.WaitOnline()
	require.Equal(t, generation, n.Status().GenNum)
	execSQL(t, n.Connect(), "INSERT INTO lost VALUES (1)")
	execSQL(t, c.Node(2).Connect(), "INSERT INTO lost VALUES (2)")
	requireNonePrepared(t, c)
	c.RequireEqual()
}
