package scenario

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// alterSystemIsShared: a setting that changes results reaches all nodes or none, and any other stays on its node.
func alterSystemIsShared(t *testing.T, c *testcluster.Cluster) {
	root := c.Node(2).Connect()
	execAll(t, root, "CREATE ROLE tuner", "GRANT ALTER SYSTEM ON PARAMETER bytea_output, geqo_effort TO tuner")
	tuner := c.Node(2).Connect()
	execSQL(t, tuner, "SET SESSION AUTHORIZATION tuner")
	requireInFiles := func(name string, want ...string) {
		t.Helper()
		for i, n := range c.Nodes() {
			got := one[string](t, n.ConnectPg(), "SELECT coalesce(min(setting), '') FROM pg_file_settings WHERE name = $1", name)
			require.Equal(t, want[i], got, "%s on node %d", name, n.ID)
		}
	}

	execSQL(t, tuner, "ALTER SYSTEM SET bytea_output = escape")
	requireInFiles("bytea_output", "escape", "escape", "escape")
	requireOnAll(t, c, "escape", "SHOW bytea_output")
	require.NoError(t, tuner.PgConn().ExecParams(t.Context(), "ALTER SYSTEM RESET bytea_output", nil, nil, nil, nil).Read().Err)
	requireInFiles("bytea_output", "", "", "")

	execSQL(t, tuner, "ALTER SYSTEM SET geqo_effort = 7")
	requireInFiles("geqo_effort", "", "7", "")
	execSQL(t, tuner, "ALTER SYSTEM RESET geqo_effort")

	require.Equal(t, "42501", stateOf(t, tuner, "ALTER SYSTEM SET xmlbinary = hex"))
	require.Equal(t, "22023", stateOf(t, tuner, "ALTER SYSTEM SET bytea_output = octal"))
	require.Equal(t, "55000", stateOf(t, root, "ALTER SYSTEM SET exit_on_error = on"), "the other nodes refuse it")
	for _, name := range []string{"xmlbinary", "bytea_output", "exit_on_error"} {
		requireInFiles(name, "", "", "")
	}
	execAll(t, root, "DROP OWNED BY tuner", "DROP ROLE tuner")
}
