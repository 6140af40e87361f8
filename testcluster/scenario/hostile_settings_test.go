package scenario

import (
	"context"
	"fmt"
	"maps"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/testcluster"
)

// overridden are settings for which mtm's sessions have a value of their own, each with a value that would stop or mislead them.
var overridden = map[string]string{
	"statement_timeout": "1", "lock_timeout": "1", "transaction_timeout": "1", "idle_in_transaction_session_timeout": "1", "idle_session_timeout": "1",
	"wal_sender_timeout": "1", "tcp_user_timeout": "1", "temp_file_limit": "0", "gin_fuzzy_search_limit": "1", "from_collapse_limit": "1",
	"join_collapse_limit": "1", "default_transaction_isolation": "serializable", "default_transaction_deferrable": "on",
	"default_transaction_read_only": "on", "row_security": "on", "restrict_nonsystem_relation_kind": "view", "client_min_messages": "debug1",
	"xmloption": "document", "array_nulls": "off", "quote_all_identifiers": "on", "client_encoding": "LATIN1", "vacuum_cost_delay": "100",
	"exit_on_error": "on", "standard_conforming_strings": "off", "zero_damaged_pages": "on", "ignore_checksum_failure": "on",
}

// endured are settings that only some of mtm's sessions override, or none, each with its worst value.
var endured = map[string]string{
	// They make work slower, or make it use temporary files.
	"work_mem": "64", "maintenance_work_mem": "1024", "gin_pending_list_limit": "64", "io_combine_limit": "1", "vacuum_cost_limit": "1",
	"vacuum_buffer_usage_limit": "128", "deadlock_timeout": "1", "temp_buffers": "100",
	"vacuum_freeze_min_age": "0", "vacuum_freeze_table_age": "0", "vacuum_failsafe_age": "0",
	"vacuum_multixact_freeze_min_age": "0", "vacuum_multixact_freeze_table_age": "0", "vacuum_multixact_failsafe_age": "0",
	// They matter only where values are printed, or objects are created.
	"DateStyle": "German", "IntervalStyle": "sql_standard", "extra_float_digits": "-15", "TimeZone": "Asia/Kathmandu", "bytea_output": "escape",
	"xmlbinary": "hex", "search_path": "nowhere", "check_function_bodies": "on", "default_toast_compression": "pglz", "default_table_access_method": "heap",
	"default_tablespace": "pg_default", "temp_tablespaces": "pg_default", "createrole_self_grant": "set",
	"max_stack_depth": "512", "commit_delay": "1000", "commit_siblings": "0", "synchronous_commit": "off", "track_activities": "off", "track_counts": "off",
	"stats_fetch_consistency": "snapshot", "transform_null_equals": "on", "backslash_quote": "off", "lo_compat_privileges": "on",
	"logical_decoding_work_mem": "64", "debug_logical_replication_streaming": "immediate", "plan_cache_mode": "force_generic_plan",
	// mtm's sessions add what they need.
	"output_plugin_libraries": "test_decoding",
	// No session can override them.
	"authentication_timeout": "1", "archive_timeout": "10", "checkpoint_timeout": "30", "wal_receiver_timeout": "1", "autovacuum_vacuum_cost_limit": "1",
	"io_max_combine_limit": "1", "idle_replication_slot_timeout": "1",
}

// untried are settings that have no default to change, or that mtmctl check wants as they are.
var untried = []string{"transaction_isolation", "transaction_read_only", "transaction_deferrable", "event_triggers", "session_replication_role"}

// TestHostileSettings: what the servers, the database and all roles set for clients stops none of mtm's own sessions.
func TestHostileSettings(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	hostile := hostileSettings(t, c.Node(1).ConnectPg())
	usual := one[map[string]string](t, c.Node(1).ConnectPg(), `SELECT json_object_agg(name, setting) FROM pg_settings
		WHERE context IN ('user', 'superuser') AND $1::jsonb ? name AND name <> 'default_transaction_read_only'`, hostile)
	calm := func(url string) *pgx.Conn {
		conf, err := pgx.ParseConfig(url)
		require.NoError(t, err)
		maps.Copy(conf.RuntimeParams, usual)
		conf.RuntimeParams["default_transaction_read_only"] = "off"
		db, err := pgx.ConnectConfig(t.Context(), conf)
		require.NoError(t, err)
		t.Cleanup(func() { _ = db.Close(context.Background()) })
		return db
	}
	db := calm(c.Node(1).URL())
	execAll(t, db, "CREATE ROLE shop", "GRANT CREATE ON SCHEMA public TO shop")
	for name := range usual {
		set := fmt.Sprintf(" SET %s = %s", name, mtm.QuoteLiteral(hostile[name]))
		execSQL(t, db, "ALTER DATABASE postgres"+set+"; ALTER ROLE ALL"+set)
	}
	for _, n := range c.Nodes() {
		server := calm(n.PgURL())
		for name, value := range hostile {
			if name == "transaction_timeout" { // the server's value also limits each login, before a session can override it
				value = "3s"
			}
			execSQL(t, server, fmt.Sprintf("ALTER SYSTEM SET %s = %s", name, mtm.QuoteLiteral(value)))
		}
		execSQL(t, server, "SELECT pg_reload_conf()")
		n.StopMtmd() // all its sessions begin under the settings
		n.StartMtmd()
		whole(t, c)
	}

	db = calm(c.Node(1).URL())
	const fill = `INSERT INTO t (note, tags, at, share, page) SELECT 'é\' || md5(g::text), ARRAY['all', NULL], now(), g / 7.0::float8, 'a<b/>' FROM generate_series(1, 5000) g`
	execAll(t, db, "SET ROLE shop", "CREATE TABLE t (id serial PRIMARY KEY, note text, tags text[], at timestamptz, share float8, page xml)",
		"CREATE INDEX ON t USING gin ((tags[1:1]))", "CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY HASH (id)", fill,
		"CREATE INDEX CONCURRENTLY ON t (note)", "ANALYZE t", "ALTER TABLE t ENABLE ROW LEVEL SECURITY", "NOTIFY news")

	c.Node(3).KillMtmd()
	awaitWithout(c.Node(1), c.Node(3))
	execAll(t, db, "UPDATE t SET share = -share WHERE id % 10 = 1", "CREATE INDEX ON t (share, note)")
	c.Node(3).StartMtmd()
	whole(t, c)

	operate(t, c, "reinit", "2", "--yes")
	const content = "SELECT concat_ws(' ', count(*), count(tags[2]), sum(hashtext(t::text))) FROM t"
	want := one[string](t, db, content)
	require.Regexp(t, "^5000 0 ", want)
	for _, n := range c.Nodes() {
		require.Equal(t, want, one[string](t, calm(n.URL()), content), "node %d", n.ID)
	}
	operate(t, c, "scrub", "pace", "--percent", "100")
	scrubPass(t, c)
	requireVerified(t, c)

	c.ExcuseIncidents("bypassed")
	execSQL(t, calm(c.Node(3).PgURL()), "DELETE FROM t WHERE id % 1000 = 1")
	operate(t, c, "verify", "--repair-from", "1", "--yes", "--settle", "200ms")
	require.Equal(t, want, one[string](t, calm(c.Node(3).URL()), content))
}

// hostileSettings returns the hostile values of the settings that the server knows. It fails for a limit, a timeout or a setting of statement
// behavior that is in none of the lists.
func hostileSettings(t *testing.T, server *pgx.Conn) map[string]string {
	all := maps.Clone(endured)
	maps.Copy(all, overridden)
	for name := range all {
		_, must := overridden[name]
		require.Equal(t, must, pgpool.Pins(name), name)
	}
	require.Empty(t, one[[]string](t, server, `SELECT ARRAY(SELECT name FROM pg_settings WHERE (name ~ 'timeout|limit' OR category ~ 'Statement Behavior')
		AND NOT $1::jsonb ? name AND name <> ALL ($2))`, all, untried), "pin these in pgpool, or show that they are endured")
	if one[int](t, server, "SELECT current_setting('server_version_num')::int") >= 190000 {
		delete(all, "standard_conforming_strings")
	}
	return one[map[string]string](t, server, "SELECT json_object_agg(name, $1::jsonb ->> name) FROM pg_settings WHERE $1::jsonb ? name", all)
}
