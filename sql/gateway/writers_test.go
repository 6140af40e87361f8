package gateway

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

// TestFunctionsThatMayWriteHaveABlockAtOnce: PostgreSQL's refusal to write in a read may never come out of one, or come too late.
func TestFunctionsThatMayWriteHaveABlockAtOnce(t *testing.T) {
	catalog := 0
	h := start(t, func(c *Config) { c.Catalog = func() any { return catalog } })
	fresh(t, h)
	ddl := func(text string) {
		_, err := h.fake.pool.Exec(bg, text)
		require.NoError(t, err)
		catalog++
	}
	t.Cleanup(func() {
		ddl("DO $$ DECLARE f regprocedure; BEGIN FOR f IN SELECT oid FROM pg_proc WHERE proname ~ '^(.)\\1{29}|trap|locks7' AND oid >= 16384 LOOP EXECUTE 'DROP FUNCTION ' || f; END LOOP; END $$")
	})
	simple, extended := h.connect(t, pgx.QueryExecModeSimpleProtocol), h.connect(t, pgx.QueryExecModeCacheStatement)
	rows := func(conn *pgx.Conn, text string, args ...any) int {
		_, err := h.fake.pool.Exec(bg, "DELETE FROM t")
		require.NoError(t, err)
		_, err = conn.Exec(bg, text, args...)
		require.NoError(t, err, text)
		return h.direct(t, "SELECT count(*) FROM t")
	}

	ddl("CREATE FUNCTION calls_trap(i int) RETURNS int LANGUAGE sql STABLE AS 'SELECT 1'")
	require.Zero(t, rows(simple, "SELECT calls_trap(1)"))
	require.Zero(t, h.Stats().Wrapped, "it says that it only reads")
	ddl("DO $$ BEGIN FOR i IN 1..300 LOOP EXECUTE format('CREATE FUNCTION %s() RETURNS int LANGUAGE sql AS $s$SELECT 1$s$', repeat(chr(97 + i % 26), 30) || repeat(chr(97 + i / 26), 30)); END LOOP; END $$")
	ddl(`CREATE FUNCTION trap7(i int) RETURNS int LANGUAGE plpgsql AS $$
		BEGIN INSERT INTO t VALUES (i); RETURN 1; EXCEPTION WHEN OTHERS THEN RETURN 0; END $$`)
	ddl("CREATE OR REPLACE FUNCTION calls_trap(i int) RETURNS int LANGUAGE sql VOLATILE AS 'SELECT trap7(i)'")
	for _, text := range []string{
		"SELECT trap7(1)", `SELECT public . "trap7" (2)`, "SELECT calls_trap(3)", "SELECT 1; SELECT Trap7(4)", "COPY (SELECT trap7(5)) TO STDOUT", "EXPLAIN ANALYZE SELECT trap7(6)",
	} {
		require.Equal(t, 1, rows(simple, text), text)
	}
	require.Equal(t, 1, rows(extended, "SELECT trap7($1)", 1))
	_, err := simple.Exec(bg, "PREPARE p AS SELECT trap7(1)")
	require.NoError(t, err)
	require.Equal(t, 1, rows(simple, "EXECUTE p"))
	_, err = simple.Exec(bg, "CREATE FUNCTION pg_temp.mine() RETURNS int LANGUAGE sql AS 'SELECT trap7(1)'")
	require.NoError(t, err)
	require.Equal(t, 1, rows(simple, "SELECT pg_temp.mine()"))
	ddl(`CREATE FUNCTION locks7() RETURNS int LANGUAGE plpgsql AS $$
		BEGIN PERFORM pg_advisory_lock(7); INSERT INTO t VALUES (1); PERFORM pg_advisory_unlock(7); RETURN 1; END $$`)
	require.Equal(t, 1, rows(simple, "SELECT locks7()"))
	require.Zero(t, h.direct(t, "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'"), "it ran once")
	wrapped := h.Stats().Wrapped
	require.Zero(t, rows(extended, "SELECT count(*) FROM t"))
	require.Equal(t, wrapped, h.Stats().Wrapped, "who calls nothing of that kind is no slower")
}
