package scenario

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// plannerSwitches: whatever a session has disabled, nothing of mtm's is compiled in it. The test's own statements plan no scan.
func plannerSwitches(t *testing.T, c *testcluster.Cluster) {
	const compiled = "SELECT pg_read_file('/proc/self/maps') ~ 'llvmjit'"
	for _, off := range []string{"seqscan sort", "nestloop hashjoin mergejoin hashagg", "indexscan bitmapscan tidscan"} {
		db := c.Node(1).Connect()
		if !one[bool](t, c.Node(1).Connect(), "SELECT pg_jit_available()") {
			t.Skip("this PostgreSQL has no JIT")
		}
		for method := range strings.FieldsSeq(off) {
			execSQL(t, db, "SET enable_"+method+" = off")
		}
		for _, sql := range []string{
			"CREATE TABLE planned (id serial PRIMARY KEY, n int)", "INSERT INTO planned DEFAULT VALUES", "BEGIN; SELECT 1; COMMIT",
			"BEGIN; SELECT nextval('planned_id_seq'); COMMIT", "SELECT setval('planned_id_seq', 100)", "SELECT lo_unlink(lo_create(0))",
			"BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO planned DEFAULT VALUES; COMMIT",
			"BEGIN; LOCK planned; SELECT pg_advisory_xact_lock(1); NOTIFY planned; INSERT INTO planned DEFAULT VALUES; COMMIT",
			"CREATE INDEX CONCURRENTLY ON planned (n)", "DO 'BEGIN ALTER TABLE planned ADD m int; END'", "CREATE ROLE planner", "DROP ROLE planner",
			"CREATE TEMP TABLE mine (LIKE planned)", "INSERT INTO planned DEFAULT VALUES", "TRUNCATE planned", "BEGIN; DROP TABLE planned, mine",
		} {
			execSQL(t, db, sql)
			require.False(t, one[bool](t, db, compiled), "without %s: %s", off, sql)
		}
		require.Equal(t, "on off", one[string](t, db, "SELECT current_setting('jit') || ' ' || current_setting($1)", "enable_"+strings.Fields(off)[0]))
		execAll(t, db, "COMMIT", "SET jit_above_cost = 0", "SELECT sum(i) FROM generate_series(1, 2) i")
		require.True(t, one[bool](t, db, compiled))
	}
	execAll(t, c.Node(1).Connect(), "CREATE ROLE planner", "SET enable_nestloop = off", "ALTER ROLE planner SET enable_nestloop FROM CURRENT")
	requireOnAll(t, c, "{enable_nestloop=off}", "SELECT rolconfig::text FROM pg_roles WHERE rolname = 'planner'")
	execSQL(t, c.Node(1).Connect(), "DROP ROLE planner")
}

// plannerSettingsTravel: code that DDL runs on the other nodes reads the session's values, not those of mtm's routines.
func plannerSettingsTravel(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execAll(t, db, "SET plan_cache_mode = force_custom_plan", "SET enable_nestloop = off", "CREATE TABLE planned AS SELECT 1 AS n",
		`CREATE FUNCTION as_set(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
			ASSERT current_setting('plan_cache_mode') = 'force_custom_plan' AND current_setting('enable_nestloop') = 'off'; RETURN n; END $$`,
		"CREATE INDEX ON planned (as_set(n))", "DO 'BEGIN CREATE INDEX ON planned (as_set(n)); END'", "CREATE INDEX CONCURRENTLY ON planned (as_set(n))")
	requireOnAll(t, c, "3", "SELECT count(*)::text FROM pg_index WHERE indrelid = 'planned'::regclass AND indisvalid")
	// pgaudit's settings are each node's own.
	require.Empty(t, one[[]string](t, db, `SELECT ARRAY(SELECT s FROM pg_proc, unnest(proconfig) s
		WHERE oid = 'mtm.announce'::regproc AND s !~ '^(search_path|pgaudit[.])' AND NOT mtm.planner_settings() ? split_part(s, '=', 1))`))
	execSQL(t, db, "DROP TABLE planned; DROP FUNCTION as_set")
}

// quietDatabaseStaysDecoded: beside an open transaction, its next commit need not read all the WAL since.
func quietDatabaseStaysDecoded(t *testing.T, c *testcluster.Cluster) {
	holder, direct := c.Node(1).ConnectPg(), c.Node(1).ConnectPg()
	execAll(t, holder, "BEGIN", "SELECT pg_logical_emit_message(true, 'filler', '')")
	execSQL(t, direct, "SELECT pg_logical_emit_message(false, 'filler', repeat('x', 100000)) FROM generate_series(1, 50)")
	execVisiting(t, c.In("shop").Node(1), "CREATE TABLE quiet (); DROP TABLE quiet")
	since := one[time.Time](t, direct, "SELECT now()")
	await(t, c, "a walsender that outlasts its last commit", func() error {
		if one[bool](t, direct, `SELECT now() > $1::timestamptz + '8 s' AND EXISTS (SELECT FROM pg_stat_activity
			WHERE datname = 'shop' AND backend_type = 'walsender' AND backend_start < $1::timestamptz)`, since) {
			return nil
		}
		return errors.New("there is none")
	})
	execAll(t, direct, "SET default_transaction_read_only = off", "CREATE DATABASE local_copy TEMPLATE shop", "DROP DATABASE local_copy") // it makes way
	execSQL(t, holder, "ROLLBACK")
}
