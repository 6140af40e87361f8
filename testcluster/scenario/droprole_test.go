package scenario

import (
	"testing"

	"mtm/testcluster"
)

// droppedRoleOwnsNothing: the procedure in which a node runs a role's statements goes with the role, and those of other roles stay.
func droppedRoleOwnsNothing(t *testing.T, c *testcluster.Cluster) {
	db, peer := c.Node(1).Connect(), c.Node(2).ConnectPg()
	execAll(t, db, "CREATE ROLE stays", "CREATE ROLE leaves")
	execAll(t, peer, "SET default_transaction_read_only = off", "SELECT mtm.make_runner('stays'::regrole), mtm.make_runner('leaves'::regrole)")
	const owners = `SELECT pg_get_userbyid(proowner)::text FROM pg_proc
		WHERE proname LIKE 'run as %' AND pg_get_userbyid(proowner) ~ '^(stays|leaves|unknown)' ORDER BY 1`
	awaitRows(t, c, peer, owners, "leaves", "stays")
	execSQL(t, db, "DROP ROLE leaves")
	awaitRows(t, c, peer, owners, "stays")
	execSQL(t, db, "DROP ROLE stays")
}
