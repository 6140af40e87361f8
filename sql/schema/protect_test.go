package schema

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
)

// newRole makes a role for the length of the test. Call it before newDatabase, whose objects must go first.
func newRole(t *testing.T, name, options string) {
	conn := connectAs(t, "postgres", "postgres")
	mustExec(t, conn, `CREATE ROLE `+name+` `+options)
	t.Cleanup(func() { mustExec(t, conn, `DROP ROLE `+name) })
}

// gatewaySession opens a session that schema mtm takes for a client's.
func gatewaySession(t *testing.T, node *pgx.Conn, role string) *pgx.Conn {
	return connectWith(t, node.Config().Database, role, "default_transaction_read_only=off", "mtm.gateway=on")
}

// topLevel is a top-level DDL statement with what the gateway sends around it.
func topLevel(sql string) string {
	return `SELECT mtm.announce('', 'mtm.ddl', '{}'); ` + sql + `; SELECT mtm.announce('', 'mtm.ddlend', '')`
}

func inDo(sql string) string { return `DO $do$ BEGIN ` + sql + `; END $do$` }

// tryCommit runs statements in a transaction up to the gateway's check, rolls it back, and returns the first error.
func tryCommit(t *testing.T, conn *pgx.Conn, statements ...string) error {
	t.Helper()
	mustExec(t, conn, `BEGIN`)
	defer mustExec(t, conn, `ROLLBACK`)
	for _, sql := range append(statements, `SELECT mtm.check_commit()`) {
		if _, err := conn.PgConn().Exec(testContext(t), sql).ReadAll(); err != nil {
			return err
		}
	}
	return nil
}

func TestRoleNamedMtmCreatesInPublic(t *testing.T) {
	newRole(t, "mtm", "SUPERUSER LOGIN")
	node := newNode(t, 1)
	applier := connectWith(t, node.Config().Database, "postgres", "default_transaction_read_only=off", "session_replication_role=replica")
	mustExec(t, applier, `SET SESSION AUTHORIZATION mtm`)
	setRole := gatewaySession(t, node, "postgres")
	mustExec(t, setRole, `SET ROLE mtm`)
	for name, conn := range map[string]*pgx.Conn{"login": gatewaySession(t, node, "mtm"), "applier": applier, "SET ROLE": setRole} {
		mustExec(t, conn, `BEGIN`)
		for _, sql := range []string{
			`DROP TABLE IF EXISTS node`, `CREATE TABLE node (id serial)`, `CREATE TYPE mood AS ENUM ()`, `CREATE TABLE copy AS SELECT 1`, `CREATE EXTENSION tsm_system_rows`,
			`CREATE FUNCTION make() RETURNS void LANGUAGE plpgsql SET search_path = "$user", public AS 'BEGIN CREATE TABLE made (); END'`, `SELECT make()`,
			inDo(`BEGIN CREATE TABLE node (); EXCEPTION WHEN duplicate_table THEN NULL; END; CREATE VIEW v AS SELECT 1`),
		} {
			mustExec(t, conn, sql)
		}
		require.Empty(t, query(t, conn, `SELECT mtm.user_objects()`), name)
		require.Equal(t, []string{"copy", "made", "node", "node_id_seq", "v"},
			query(t, conn, `SELECT relname FROM pg_class WHERE relnamespace = 'public'::regnamespace ORDER BY 1`), name)
		require.Equal(t, []string{`"$user", public`}, query(t, conn, `SHOW search_path`), name)
		mustExec(t, conn, `ROLLBACK`)
	}
}

func TestSchemaMtmInSearchPathComesLast(t *testing.T) {
	conn := gatewaySession(t, newNode(t, 1), "postgres")
	mustExec(t, conn, `CREATE SCHEMA "a, ""b"`)
	mustExec(t, conn, `SET search_path = MTM, "a, ""b", public`)
	mustExec(t, conn, `CREATE VIEW v AS SELECT * FROM status()`)
	mustExec(t, conn, `SELECT FROM "a, ""b".v`)
	mustExec(t, conn, `SET search_path = mtm, pg_temp`)
	failsWith(t, conn, "42501", `CREATE TABLE t ()`)
}

func TestOwnObjectsAreSafeFromSuperusers(t *testing.T) {
	testsize.Long(t)
	newRole(t, "installer", "SUPERUSER LOGIN")
	node := connectAs(t, newDatabase(t), "installer")
	require.NoError(t, Install(testContext(t), node, threeNodes(1)))
	mustExec(t, node, `CREATE TABLE mine (id int); CREATE EXTENSION tsm_system_time; CREATE FUNCTION tg() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN END'`)
	conn := gatewaySession(t, node, "postgres")
	for _, sql := range []string{
		`CREATE TABLE mtm.t ()`, `CREATE FUNCTION mtm.f() RETURNS int RETURN 1`, `CREATE TYPE r AS RANGE (subtype = int, multirange_type_name = mtm.rs)`,
		`EXPLAIN ANALYZE CREATE TABLE mtm.t AS SELECT 1`, `ALTER TABLE mine SET SCHEMA mtm`, `CREATE EXTENSION tsm_system_rows SCHEMA mtm`, `ALTER EXTENSION tsm_system_time SET SCHEMA mtm`,
		`DROP SCHEMA mtm CASCADE`, `DROP SCHEMA IF EXISTS public, "mtm" CASCADE`, `ALTER SCHEMA mtm RENAME TO x`, `ALTER SCHEMA mtm OWNER TO postgres`,
		`DROP TABLE mtm.peers CASCADE`, `DROP VIEW mtm.in_doubt`, `DROP INDEX mtm.sequences_bounded`, `DROP TRIGGER guard ON mtm.version`,
		`ALTER TABLE mtm.said RENAME TO x`, `ALTER TABLE mtm.peers SET SCHEMA public`, `ALTER TABLE mtm.node DROP cluster`, `ALTER TABLE mtm.blocks DISABLE TRIGGER ALL`,
		`CREATE INDEX ON mtm.said (prefix)`, `CREATE TRIGGER x AFTER INSERT ON mtm.said EXECUTE FUNCTION tg()`, `CREATE RULE x AS ON INSERT TO mtm.said DO INSTEAD NOTHING`,
		`CREATE TABLE child () INHERITS (mtm.node)`, `ALTER TABLE mine ADD FOREIGN KEY (id) REFERENCES mtm.peers`,
		`DROP FUNCTION mtm.say`, `DROP FUNCTION mtm.on_ddl CASCADE`, `DROP FUNCTION mtm.protect_after_drop CASCADE`, `DROP FUNCTION mtm.protect_after_ddl CASCADE`,
		`ALTER FUNCTION mtm.outcome RENAME TO x`, `ALTER ROUTINE mtm.outcome SET SCHEMA public`, `ALTER FUNCTION mtm.outcome SECURITY INVOKER`,
		`DROP EXTENSION plpgsql CASCADE`, `DROP PUBLICATION mtm`, `ALTER PUBLICATION mtm RENAME TO x`, `ALTER PUBLICATION mtm SET (publish = 'insert')`,
		`GRANT ALL ON ALL TABLES IN SCHEMA mtm TO public`, `GRANT SELECT (key) ON mtm.daemon_state TO public`, `REVOKE USAGE ON SCHEMA mtm FROM public`,
		`GRANT EXECUTE ON FUNCTION mtm.say TO public`, `ALTER DEFAULT PRIVILEGES IN SCHEMA mtm GRANT ALL ON TABLES TO public`,
		`DROP EVENT TRIGGER "!mtm_ddl"`, `ALTER EVENT TRIGGER "!mtm_drop" DISABLE`, `ALTER EVENT TRIGGER "!mtm_drop" RENAME TO x`,
		`DROP OWNED BY installer CASCADE`, `DROP OWNED BY mtm_admin`, `REASSIGN OWNED BY installer TO postgres`,
		`ALTER ROLE mtm_admin RENAME TO x`, `ALTER ROLE mtm_admin LOGIN`, `ALTER ROLE installer NOSUPERUSER`,
	} {
		require.Equal(t, "42501", sqlState(tryCommit(t, conn, topLevel(sql))), sql)
		require.Equal(t, "42501", sqlState(tryCommit(t, conn, inDo(`EXECUTE $x$`+sql+`$x$`))), "in DO: "+sql)
	}
	for _, role := range []string{"origin", "replica"} {
		mustExec(t, conn, `SET session_replication_role = `+role)
		for _, table := range query(t, node, `SELECT oid::regclass FROM pg_class WHERE relnamespace = 'mtm'::regnamespace AND relkind = 'r'`) {
			require.Equal(t, "42501", sqlState(tryCommit(t, conn, inDo(`TRUNCATE `+table))), table)
		}
		for _, sql := range []string{`DELETE FROM mtm.peers`, `UPDATE mtm.version SET version = 1`, `INSERT INTO mtm.recovered(at) VALUES (1)`} {
			require.Equal(t, "42501", sqlState(tryCommit(t, conn, sql)), sql)
			require.Equal(t, "42501", sqlState(tryCommit(t, conn, inDo(sql))), sql)
		}
	}
	mustExec(t, conn, `RESET session_replication_role`)
	for _, sql := range []string{
		`REINDEX TABLE mtm.peers`, `CREATE SCHEMA mtm2; DROP SCHEMA mtm2`, `CREATE TABLE peers (); CREATE SCHEMA s; ALTER TABLE peers SET SCHEMA s; DROP SCHEMA s CASCADE`,
		`CREATE VIEW v AS SELECT * FROM mtm.in_doubt`, `GRANT mtm_admin TO installer`, `ALTER ROLE installer PASSWORD 'x'`, `GRANT ALL ON mine TO public`,
		`CREATE FUNCTION e() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'; CREATE EVENT TRIGGER e ON sql_drop EXECUTE FUNCTION e(); DROP EVENT TRIGGER e`,
	} {
		require.NoError(t, tryCommit(t, conn, topLevel(sql)), sql)
	}
}

func TestUserObjectsAreListedAndCanLeave(t *testing.T) {
	node := newNode(t, 1)
	require.Empty(t, query(t, node, `SELECT mtm.user_objects()`))
	mustExec(t, node, `CREATE TABLE mtm."Orders" (id serial PRIMARY KEY); CREATE TABLE mtm.junk (id serial PRIMARY KEY); CREATE TYPE mtm.mood AS ENUM ();
		CREATE FUNCTION mtm.outcome(int) RETURNS int RETURN 1; CREATE EXTENSION tsm_system_rows SCHEMA mtm`)
	mustExec(t, node, `DROP FUNCTION mtm.own_objects(); UPDATE mtm.version SET functions = 'of a release without that list'`)
	require.NoError(t, Upgrade(testContext(t), node))
	require.Equal(t, []string{"extension tsm_system_rows", "function mtm.outcome(integer)", `table mtm."Orders"`, "table mtm.junk", "type mtm.mood"},
		query(t, node, `SELECT o FROM mtm.user_objects() o ORDER BY o COLLATE "C"`))
	require.Equal(t, "2BP01", sqlState(Uninstall(testContext(t), node)))

	conn := gatewaySession(t, node, "postgres")
	for _, sql := range []string{
		`ALTER TABLE mtm."Orders" SET SCHEMA public`, `DROP TABLE mtm.junk`, `ALTER TYPE mtm.mood SET SCHEMA public`,
		`ALTER FUNCTION mtm.outcome(int) SET SCHEMA public`, `ALTER EXTENSION tsm_system_rows SET SCHEMA public`,
	} {
		mustExec(t, conn, fmt.Sprintf(`BEGIN; %s; SELECT mtm.check_commit(); COMMIT`, topLevel(sql)))
	}
	require.Empty(t, query(t, node, `SELECT mtm.user_objects()`))
}

func TestDaemonEndsWhoKeepsItsTablesLocked(t *testing.T) {
	testsize.Long(t)
	node, daemon := announced(t)
	mustExec(t, node, `CREATE TABLE mine ()`)
	locker, innocent := gatewaySession(t, node, "postgres"), gatewaySession(t, node, "postgres")
	mustExec(t, innocent, `BEGIN; LOCK mine; SELECT FROM mtm.version`)
	mustExec(t, locker, `BEGIN; `+inDo(`LOCK mtm.node_state IN SHARE MODE`))
	require.NoError(t, Publish(testContext(t), daemon, someState()))
	require.Error(t, locker.Ping(testContext(t)))
	mustExec(t, innocent, `COMMIT`)
}
