package scenario

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// rolesAreCopiedOnDemand: code that could change roles pays for their number only if it does, and what it does to mtm's cursor hides no change.
func rolesAreCopiedOnDemand(t *testing.T, c *testcluster.Cluster) {
	execAll(t, c.Node(1).Connect(), "CREATE ROLE lazy_admin CREATEROLE", "CREATE SCHEMA lazy AUTHORIZATION lazy_admin")
	db := c.Node(1).Connect()
	execAll(t, db, "SET SESSION AUTHORIZATION lazy_admin", "BEGIN", "DO 'BEGIN IF false THEN CREATE ROLE lazy_never; END IF; END'", "RESET SESSION AUTHORIZATION")
	require.Equal(t, 1, one[int](t, db, "SELECT pg_stat_get_xact_tuples_inserted('mtm.noted_roles'::regclass)"))
	require.Zero(t, one[int](t, db, "SELECT count(*) FROM pg_cursors WHERE name <> ''"))
	execAll(t, db, "COMMIT")

	const impostor = "CLOSE c; OPEN c FOR EXECUTE "
	for _, step := range []struct{ code, state, roles string }{
		{"CREATE ROLE lazy_a; CREATE ROLE lazy_b", "", "lazy_a lazy_b"},
		{"MOVE c; DROP ROLE lazy_a; MOVE c", "", "lazy_b"},
		{"ALTER ROLE lazy_b RENAME TO lazy_c; MOVE c; CREATE ROLE lazy_d", "", "lazy_c lazy_d"},
		{"BEGIN CREATE ROLE lazy_e; CREATE TABLE lazy.t (); RAISE 'undo'; EXCEPTION WHEN raise_exception THEN DROP ROLE lazy_c; END", "", "lazy_d"},
		{"CLOSE c; CREATE TABLE lazy.t (); CREATE ROLE lazy_e", "", "lazy_d lazy_e"},
		{"CLOSE c; IF false THEN DROP ROLE lazy_d; END IF", "", "lazy_d lazy_e"},
		{"DROP ROLE lazy_d; CLOSE c", "0A000", "lazy_d lazy_e"},
		{"DROP ROLE lazy_d; " + impostor + "'SELECT 1'", "0A000", "lazy_d lazy_e"},
		{"DROP ROLE lazy_d; " + impostor + "query", "42501", "lazy_d lazy_e"},
		{"DROP ROLE lazy_d, lazy_e", "", ""},
	} {
		_, err := db.Exec(t.Context(), "SET SESSION AUTHORIZATION lazy_admin")
		require.NoError(t, err)
		_, err = db.Exec(t.Context(), "DO $$ DECLARE c refcursor := '_mtm_roles'; query text := (SELECT statement FROM pg_cursors WHERE name = c::text); "+
			"BEGIN "+step.code+"; END $$")
		require.Equal(t, step.state, sqlState(err), "%s: %v", step.code, err)
		for _, n := range c.Nodes() {
			require.Equal(t, step.roles, one[string](t, n.Connect(),
				"SELECT coalesce(string_agg(rolname, ' ' ORDER BY rolname), '') FROM pg_roles WHERE rolname ~ '^lazy_.$'"), "%s, node %d", step.code, n.ID)
		}
	}
	execAll(t, db, "RESET SESSION AUTHORIZATION", "CREATE TABLE lazy.frozen (n int)",
		"DO $$ DECLARE command text := 'COPY lazy.frozen FROM ''/dev/null'' (FREEZE)'; BEGIN TRUNCATE lazy.frozen; EXECUTE command; END $$")
	execAll(t, c.Node(1).Connect(), "DROP SCHEMA lazy CASCADE", "DROP ROLE lazy_admin")
}

// aStatementHidesNoOldSetting: the copy of the old state is made late, but has the database's settings whatever the statement has set by then.
func aStatementHidesNoOldSetting(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	alter := "ALTER DATABASE " + one[string](t, db, "SELECT quote_ident(current_database())")
	execAll(t, db, alter+" SET app.hidden = 1", "DO $$ BEGIN PERFORM set_config('mtm.gateway', 'off', true); "+alter+" RESET app.hidden; END $$")
	for _, n := range c.Nodes() {
		require.Zero(t, one[int](t, n.Connect(), "SELECT count(*) FROM pg_db_role_setting WHERE 'app.hidden=1' = ANY (setconfig)"), "node %d", n.ID)
	}
}

// computedNamesReachViews: a function that only reads a relation by a computed name does what any view does, also a temporary one.
func computedNamesReachViews(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE SCHEMA computed", "SET search_path = computed", "CREATE TABLE log (n bigint)", "CREATE SEQUENCE s",
		"CREATE FUNCTION most(t text, OUT n bigint) LANGUAGE plpgsql AS $$ BEGIN EXECUTE format('SELECT max(n) FROM %I', t) INTO n; END $$",
		"CREATE FUNCTION logs() RETURNS bigint LANGUAGE sql AS 'INSERT INTO computed.log VALUES (-1) RETURNING n'")
	other := c.Node(2).Connect()
	for i, kind := range []string{"TEMPORARY", ""} {
		execAll(t, db, "SELECT most('log')", "CREATE "+kind+" VIEW draws AS SELECT nextval('s') AS n FROM generate_series(1, 5000)", "SELECT most('log')",
			"BEGIN", "INSERT INTO log VALUES (0)")
		drawn := one[int](t, db, "SELECT most('draws')")
		execAll(t, db, "COMMIT", "DROP VIEW draws")
		require.Greater(t, one[int](t, other, "SELECT nextval('computed.s')"), drawn, kind)

		execAll(t, db, "CREATE "+kind+" VIEW writes AS SELECT logs() AS n", "SELECT most('writes')", "DROP VIEW writes")
		require.Equal(t, i+1, one[int](t, other, "SELECT count(*) FROM computed.log WHERE n < 0"), kind)
	}
	execAll(t, db, "DROP SCHEMA computed CASCADE")
}

// concurrentRefreshCommits: REFRESH … CONCURRENTLY uses temporary tables, and commits at its first attempt in a session that has used none.
func concurrentRefreshCommits(t *testing.T, c *testcluster.Cluster) {
	const refresh = "REFRESH MATERIALIZED VIEW CONCURRENTLY refreshed.v"
	execAll(t, c.Node(1).Connect(), "CREATE ROLE refresher", "CREATE SCHEMA refreshed AUTHORIZATION refresher", "SET ROLE refresher",
		"CREATE TABLE refreshed.t AS SELECT 0 AS n", "CREATE MATERIALIZED VIEW refreshed.v AS SELECT n, random() FROM refreshed.t", "CREATE UNIQUE INDEX ON refreshed.v (n)",
		"CREATE FUNCTION refreshed.f() RETURNS void LANGUAGE plpgsql AS 'BEGIN "+refresh+"; END'")
	for i, way := range [][]string{{refresh}, {"BEGIN", refresh, "COMMIT"}, {"BEGIN", "SELECT refreshed.f()", "COMMIT"}, {"DO 'BEGIN " + refresh + "; END'"}} {
		db := c.Node(1).Connect()
		execAll(t, db, "SET ROLE refresher", "UPDATE refreshed.t SET n = n + 1")
		for _, sql := range way {
			_, err := db.PgConn().ExecParams(t.Context(), sql, nil, nil, nil, nil).Close()
			require.NoError(t, err, way)
		}
		const rows = "SELECT string_agg(v::text, ' ') FROM refreshed.v"
		require.Equal(t, i+1, one[int](t, db, "SELECT sum(n) FROM refreshed.v"), way)
		for _, n := range c.Nodes() {
			require.Equal(t, one[string](t, db, rows), one[string](t, n.Connect(), rows), "%v, node %d", way, n.ID)
		}
	}
	execAll(t, c.Node(1).Connect(), "DROP SCHEMA refreshed CASCADE", "DROP ROLE refresher")
}
