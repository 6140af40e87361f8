package scenario

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

const tenantAdministration = `CREATE ROLE landlord CREATEROLE; CREATE ROLE porter; CREATE SCHEMA lease AUTHORIZATION landlord; GRANT USAGE ON SCHEMA lease TO porter;
DO $$ BEGIN EXECUTE format('GRANT CREATE ON DATABASE %I TO landlord', current_database()); END $$;
SET ROLE landlord;
CREATE TABLE lease.tenants (name text PRIMARY KEY);
CREATE TABLE lease.signups (name text PRIMARY KEY);
GRANT INSERT ON lease.signups TO porter;
CREATE FUNCTION lease.create_tenant(who text) RETURNS text LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
	EXECUTE format('CREATE ROLE %I LOGIN PASSWORD %L ROLE CURRENT_USER', who, 'secret');
	EXECUTE format('CREATE SCHEMA AUTHORIZATION %I', who);
	EXECUTE format('CREATE TABLE %I.notes (id int PRIMARY KEY)', who);
	EXECUTE format('GRANT ALL ON %I.notes TO %1$I', who);
	EXECUTE format('ALTER ROLE %I SET search_path = %1$I', who);
	INSERT INTO lease.tenants VALUES (who);
	RETURN who;
END $$;
CREATE FUNCTION lease.signed_up() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM lease.create_tenant(NEW.name); RETURN NEW; END';
CREATE TRIGGER signed_up AFTER INSERT ON lease.signups FOR EACH ROW EXECUTE FUNCTION lease.signed_up();
CREATE PROCEDURE lease.drop_tenant(who text) LANGUAGE plpgsql SECURITY DEFINER AS $$ DECLARE command text := 'DROP ROLE ' || quote_ident(who); BEGIN
	EXECUTE format('DROP SCHEMA %I CASCADE', who);
	EXECUTE command;
	DELETE FROM lease.tenants WHERE name = who;
END $$;
CREATE PROCEDURE lease.create_tenants(names text[]) LANGUAGE plpgsql AS $$ DECLARE who text; BEGIN
	FOREACH who IN ARRAY names LOOP PERFORM lease.create_tenant(who); COMMIT; END LOOP;
END $$;
RESET ROLE`

// rolesInFunctions: an ordinary role calls code that creates and drops roles, and the schemas that they own.
func rolesInFunctions(t *testing.T, c *testcluster.Cluster) {
	const tenants = `SELECT coalesce(string_agg(concat_ws(' ', name, nspowner::regrole, setconfig), ', ' ORDER BY rolname), '')
		FROM pg_roles r LEFT JOIN lease.tenants ON name = rolname LEFT JOIN pg_namespace ON nspname = rolname LEFT JOIN pg_db_role_setting ON setrole = r.oid
		WHERE rolname ^@ 'let_'`
	const passwords = "SELECT string_agg(rolpassword, ' ' ORDER BY rolname) FROM pg_authid WHERE rolname ^@ 'let_'"
	execSQL(t, c.Node(1).Connect(), tenantAdministration)
	first, second := c.Node(1).Connect(), c.Node(2).Connect()
	execSQL(t, first, "SET ROLE porter")
	execSQL(t, second, "SET ROLE porter")

	require.Equal(t, "let_a", one[string](t, first, "SELECT lease.create_tenant($1)", "let_a"))
	execSQL(t, second, "INSERT INTO lease.signups VALUES ('let_b')")
	require.Equal(t, "42710", stateOf(t, second, "SELECT lease.create_tenant('let_a')"))
	execAll(t, second, "BEGIN", "SAVEPOINT s", "SELECT lease.create_tenant('let_undone')", "ROLLBACK TO s",
		"PREPARE sign AS SELECT lease.create_tenant($1)", "EXECUTE sign('let_c')", "COMMIT")
	execSQL(t, first, "CALL lease.create_tenants('{let_d}')")
	requireOnAllNodes(t, c, "let_a let_a {search_path=let_a}, let_b let_b {search_path=let_b}, let_c let_c {search_path=let_c}, let_d let_d {search_path=let_d}", tenants)
	requireOnAllNodes(t, c, one[string](t, c.Node(1).Connect(), passwords), passwords)

	execAll(t, first, "CALL lease.drop_tenant('let_b')", "CALL lease.drop_tenant('let_c'); CALL lease.drop_tenant('let_d')")
	execSQL(t, second, "CALL lease.drop_tenant('let_a')")
	requireOnAllNodes(t, c, "", tenants)
	execSQL(t, first, "RESET ROLE; DROP OWNED BY landlord, porter; DROP ROLE landlord, porter")
}

// rolesOutOfSight: code that changes roles in a way that no comparison shows fails, instead of changing one node.
func rolesOutOfSight(t *testing.T, c *testcluster.Cluster) {
	const state = "SELECT concat_ws(' ', to_regrole('latecomer'), pg_has_role('pg_monitor', 'pg_signal_backend', 'MEMBER'))"
	db, other := c.Node(1).Connect(), c.Node(1).Connect()
	execAll(t, db, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT 1")
	execSQL(t, other, "CREATE ROLE latecomer LOGIN")
	execSQL(t, db, "DO 'BEGIN DROP ROLE latecomer; END'")
	require.Equal(t, "40001", stateOf(t, db, "COMMIT"))
	require.Equal(t, "0A000", stateOf(t, db, "DO 'BEGIN SET LOCAL track_counts = off; DROP ROLE latecomer; SET LOCAL track_counts = on; END'"))
	execSQL(t, db, "DO 'BEGIN GRANT pg_signal_backend TO pg_monitor; END'")
	requireOnAllNodes(t, c, "latecomer t", state)

	// An open transaction keeps the writers of these rows above the horizon.
	execAll(t, other, "BEGIN", "SELECT pg_current_xact_id()")
	execAll(t, db, "ALTER ROLE latecomer NOLOGIN", "BEGIN", "SAVEPOINT s", "COMMENT ON ROLE latecomer IS 'late'", "COMMIT")
	execAll(t, db, "BEGIN", "ALTER ROLE latecomer LOGIN", "DO 'BEGIN DROP ROLE latecomer; REVOKE pg_signal_backend FROM pg_monitor; END'", "COMMIT")
	execSQL(t, other, "ROLLBACK")
	requireOnAllNodes(t, c, "f", state)
}
