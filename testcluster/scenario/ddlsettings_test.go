package scenario

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// setToTheSameValue: a server's default for storage is its own, and a session's choice travels, also if the origin had that value anyway.
func setToTheSameValue(t *testing.T, c *testcluster.Cluster) {
	for i, set := range []string{
		"SET default_table_access_method = heap",
		"SET LOCAL default_table_access_method = heap",
		"SELECT set_config('default_table_access_method', 'heap', false)",
	} {
		db := c.Node(1).Connect()
		const travels = "SELECT current_setting('mtm.own_settings') LIKE '%default_table_access_method%'"
		execSQL(t, db, fmt.Sprintf("CREATE TABLE stored_%d ()", i))
		require.False(t, one[bool](t, db, travels))
		execSQL(t, db, fmt.Sprintf("%s; DROP TABLE stored_%d", set, i))
		require.True(t, one[bool](t, db, travels), set)
		execSQL(t, db, "DROP TABLE IF EXISTS stored_0")
		require.Equal(t, !strings.Contains(set, "LOCAL"), one[bool](t, db, travels), set)
	}
}
