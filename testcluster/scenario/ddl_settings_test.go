package scenario

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// A table's owner can set mtm's own settings, as any setting that PostgreSQL does not know.
func TestSettingsDoNotKeepDDLOnOneNode(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Nodes: 2})
	c.Node(1).Psql("CREATE ROLE owner LOGIN; GRANT CREATE ON SCHEMA public TO owner; CREATE TABLE t (id int PRIMARY KEY); ALTER TABLE t OWNER TO owner")
	// run returns the first error of a new session.
	run := func(atLogin map[string]string, texts ...string) error {
		config, err := pgx.ParseConfig(c.Node(1).URL())
		require.NoError(t, err)
		config.User, config.RuntimeParams = "owner", atLogin
		conn, err := pgx.ConnectConfig(t.Context(), config)
		require.NoError(t, err)
		defer func() { _ = conn.Close(t.Context()) }()
		for _, text := range texts {
			if _, err := conn.Exec(t.Context(), text); err != nil {
				return err
			}
		}
		return nil
	}
	add := func(column string) string { return "DO $$ BEGIN ALTER TABLE t ADD " + column + " int; END $$" }
	const set = "SET mtm.ddl_open = 'gateway'"
	for _, texts := range [][]string{
		{set, add("a")},
		{set, "DO $$ BEGIN CREATE FUNCTION f() RETURNS int RETURN 1; END $$"},
		{"DO $$ BEGIN PERFORM set_config('mtm.ddl_open', 'nested', true); ALTER TABLE t ADD b int; END $$"},
		{"BEGIN", "ALTER TABLE t ADD c int", set, add("d"), "RESET mtm.ddl_open", "COMMIT"},
		{"BEGIN", "CREATE TEMP TABLE held ()", set, add("e"), "COMMIT"},
		{"BEGIN", set, add("f"), "PREPARE TRANSACTION 'mine'", "COMMIT PREPARED 'mine'"},
	} {
		assert.ErrorContains(t, run(nil, texts...), "after mtm.ddl_open was changed", texts)
	}
	require.NoError(t, run(nil, set, "ALTER TABLE t ADD plain int"))
	require.NoError(t, run(nil, "BEGIN", "SAVEPOINT s", set, add("g"), "INSERT INTO t SELECT generate_series(1, 5000)", "ROLLBACK TO s", add("kept"), "COMMIT"))
	require.NoError(t, run(nil, "SET mtm.gateway = off", add("off")))
	require.NoError(t, run(map[string]string{"mtm.gateway": "off"}, add("login")))
	for _, n := range c.Nodes() {
		var columns string
		require.NoError(t, n.Connect().QueryRow(t.Context(),
			"SELECT string_agg(attname, ' ' ORDER BY attnum) FROM pg_attribute WHERE attrelid = 't'::regclass AND attnum > 0").Scan(&columns))
		assert.Equal(t, "id plain kept off login", columns, "node %d", n.ID)
	}
}
