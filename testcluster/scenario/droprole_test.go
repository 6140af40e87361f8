package scenario

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// droppedRoleOwnsNothing: the procedure in which a node runs a role's statements goes with the role, and those of other roles stay.
// Meanwhile another of the node's periodic tasks keeps failing.
func droppedRoleOwnsNothing(t *testing.T, c *testcluster.Cluster) {
	db, peer := c.Node(1).Connect(), c.Node(2).ConnectPg()
	execAll(t, db, "CREATE ROLE stays", "CREATE ROLE leaves")
	execAll(t, peer, "SET default_transaction_read_only = off", "SELECT mtm.make_runner('stays'::regrole), mtm.make_runner('leaves'::regrole)")
	const owners = `SELECT pg_get_userbyid(proowner)::text FROM pg_proc
		WHERE proname LIKE 'run as %' AND pg_get_userbyid(proowner) ~ '^(stays|leaves|unknown)' ORDER BY 1`
	awaitRows(t, c, peer, owners, "leaves", "stays")
	rules := filepath.Join(c.Node(2).Info().PgData, "pg_hba.conf")
	require.NoError(t, os.Chmod(rules, 0))
	defer func() { require.NoError(t, os.Chmod(rules, 0o600)) }()
	execSQL(t, db, "DROP ROLE leaves")
	awaitRows(t, c, peer, owners, "stays")
	execSQL(t, db, "DROP ROLE stays")
}
