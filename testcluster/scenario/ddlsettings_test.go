package scenario

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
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

// pinnedSettingsStay: the settings that the gateway fixes for its own queries do not become the session's, which each peer would have to look up.
func pinnedSettingsStay(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	const own = "SELECT split_part(current_setting('mtm.own_settings'), chr(10), 2)"
	execSQL(t, db, "CREATE TABLE pinned (n int)")
	before := one[string](t, db, own)
	execAll(t, db, "SET application_name = pinned", "CREATE INDEX ON pinned (n)")
	require.Equal(t, before, one[string](t, db, own))
	execAll(t, db, "SET enable_nestloop = off", "DROP TABLE pinned")
	require.Contains(t, one[string](t, db, own), "enable_nestloop")
}

// tuningTravels: an index function, in which no setting's name can be found, checks the settings of each node's build.
func tuningTravels(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), `CREATE ROLE tuner LOGIN; CREATE SCHEMA tuner AUTHORIZATION tuner; GRANT SET ON PARAMETER temp_file_limit TO tuner;
		ALTER ROLE tuner SET random_page_cost = 1.5`)
	var warnings []string
	db := connectAs(t, c.Node(1), "tuner", map[string]string{"work_mem": "5MB"}, func(n *pgconn.Notice) { warnings = append(warnings, n.Message) })
	execAll(t, db, "CREATE TABLE tuned AS SELECT 1 AS n", `CREATE FUNCTION as_tuned(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
			ASSERT (SELECT string_agg(setting, ' ' ORDER BY name) FROM pg_settings
				WHERE name ~ '^(work_me|maintenance_work_me|random_page_cos|temp_file_limi).$') = '7168 1.5 9216 5120'; RETURN n; END $$`,
		"SET maintenance_work_mem = '7MB'", "SET temp_file_limit = '9MB'",
		"CREATE INDEX ON tuned (as_tuned(n))", "DO 'BEGIN CREATE INDEX ON tuned (as_tuned(n)); END'", "CREATE INDEX CONCURRENTLY ON tuned (as_tuned(n))",
		"REINDEX TABLE CONCURRENTLY tuned")
	require.Empty(t, warnings)
	requireOnAll(t, c, "3", "SELECT count(*)::text FROM pg_index WHERE indrelid = 'tuner.tuned'::regclass AND indisvalid")
	execSQL(t, db, "DROP TABLE tuned")
}

// buildObeysTempFileLimit: a concurrent build runs in sessions of mtm, which have no such limit of their own.
func buildObeysTempFileLimit(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), "CREATE ROLE bounded LOGIN; CREATE SCHEMA bounded AUTHORIZATION bounded; ALTER ROLE bounded SET temp_file_limit = '64kB'")
	db := connectAs(t, c.Node(1), "bounded", map[string]string{"maintenance_work_mem": "1MB"}, nil)
	execAll(t, db, "CREATE TABLE wide (body text)", "INSERT INTO wide SELECT repeat(md5(g::text), 12) FROM generate_series(1, 5000) g")
	require.Equal(t, "53400", sqlState(sendOnce(t, db, "CREATE INDEX CONCURRENTLY ON wide (body)")))
	execSQL(t, db, "DROP TABLE wide")
}
