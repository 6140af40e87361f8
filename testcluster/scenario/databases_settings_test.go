package scenario

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// extremesSQL gives database extreme one end of the range of each setting that its owner can change: $1 chooses the upper end, and the
// other value of a boolean. Role calm keeps the usual values there.
const extremesSQL = `SELECT string_agg(format('ALTER DATABASE extreme SET %1$I = %2$L; ALTER ROLE calm IN DATABASE extreme SET %1$I = %3$L', name, value, setting), '; ')
	FROM pg_settings, LATERAL (SELECT CASE vartype
		WHEN 'bool' THEN ((setting = 'on') <> $1)::text
		WHEN 'enum' THEN enumvals[CASE WHEN $1 THEN cardinality(enumvals) ELSE 1 END]
		WHEN 'integer' THEN CASE WHEN $1 THEN max_val ELSE greatest(min_val::int, CASE name WHEN 'vacuum_buffer_usage_limit' THEN 128 ELSE 1 END)::text END END) v (value)
	WHERE context = 'user' AND value IS NOT NULL AND name !~ '^transaction_(read_only|isolation|deferrable)$|^default_transaction_read_only$'`

// ownersSettingsSpareMtmd: whatever the owner of a database sets for its clients, mtmd's sessions there go on working.
func ownersSettingsSpareMtmd(t *testing.T, c *testcluster.Cluster) {
	home, in := c.Node(1).Connect(), c.In("extreme")
	execSQL(t, home, "CREATE ROLE calm LOGIN SUPERUSER")
	for _, upper := range []bool{false, true} {
		execSQL(t, home, "CREATE DATABASE extreme")
		execSQL(t, home, one[string](t, home, extremesSQL, upper))
		for _, step := range []struct {
			node int
			sql  string
		}{
			{1, "CREATE TABLE t (id serial PRIMARY KEY, body oid, note text DEFAULT 'a\\b')"},
			{2, "INSERT INTO t (body) SELECT lo_from_bytea(0, 'x') FROM generate_series(1, 50); NOTIFY news"},
			{3, "CREATE INDEX CONCURRENTLY ON t (note)"},
			{3, "ANALYZE t"},
			{1, "BEGIN; LOCK TABLE t; DELETE FROM t WHERE id IN (SELECT id FROM t LIMIT 8); SELECT mtm.status(), count(*) FROM mtm.locks; COMMIT"},
		} {
			db, err := logIn(t, in.Node(step.node), "calm", "")
			require.NoError(t, err)
			execSQL(t, db, step.sql)
		}
		for _, n := range in.Nodes() {
			db, err := logIn(t, n, "calm", "")
			require.NoError(t, err)
			require.Equal(t, 42, one[int](t, db, `SELECT count(*) FROM t WHERE lo_get(body) = 'x' AND note = 'a\b'`))
		}
		requireVerified(t, c)
		execSQL(t, home, "DROP DATABASE extreme WITH (FORCE)")
	}
}
