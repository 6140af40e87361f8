package schema

import (
	"fmt"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

// bypassNode is a client's session on a node with some objects; run(text) is a stored function that executes its argument.
func bypassNode(t *testing.T) *pgx.Conn {
	newRole(t, "somebody", "LOGIN")
	node := newNode(t, 1)
	mustExec(t, node, `CREATE TYPE state AS ENUM ('old'); CREATE TABLE t (id int PRIMARY KEY, up int REFERENCES t); GRANT ALL ON t TO somebody;
		CREATE TABLE theirs (); ALTER TABLE theirs OWNER TO somebody; SELECT lo_from_bytea(4711, 'x');
		CREATE FUNCTION run(text) RETURNS void LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN EXECUTE $1; END';
		CREATE FUNCTION noop() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
		CREATE EVENT TRIGGER theirs ON table_rewrite EXECUTE FUNCTION noop();
		SET mtm.sequence_mode = block; CREATE TABLE counted (id serial)`)
	return gatewaySession(t, node, "postgres")
}

func inFunction(sql string) string { return `SELECT run($run$` + sql + `$run$)` }

// withRoles is a DO that may change roles, with what the gateway sends around it.
func withRoles(sql string) string {
	return `SELECT mtm.note_roles(); ` + inDo(sql) + `; SELECT mtm.tell_roles(true)`
}

const renameLabel = `UPDATE pg_enum SET enumlabel = 'new' WHERE enumtypid = 'state'::regtype`

func TestCatalogWritesAreRefusedAtCommit(t *testing.T) {
	conn := bypassNode(t)
	ddl := topLevel(`CREATE TABLE other (id int PRIMARY KEY); COMMENT ON TABLE other IS 'x'; ALTER FUNCTION run COST 5; CREATE ROLE other`)
	for sql, catalog := range map[string]string{
		renameLabel: "pg_enum",
		`INSERT INTO pg_enum VALUES (999999, 'state'::regtype, 2, 'new')`:              "pg_enum",
		`UPDATE pg_class SET relrowsecurity = true WHERE oid = 't'::regclass`:          "pg_class",
		`UPDATE pg_attribute SET attnotnull = true WHERE attrelid = 't'::regclass`:     "pg_attribute",
		`UPDATE pg_proc SET procost = 7 WHERE proname = 'run'`:                         "pg_proc",
		`DELETE FROM pg_description WHERE objoid = 'pg_catalog'::regnamespace`:         "pg_description",
		`UPDATE pg_authid SET rolcreatedb = true WHERE rolname = 'somebody'`:           "pg_authid",
		`UPDATE pg_index SET indisvalid = false WHERE indexrelid = 't_pkey'::regclass`: "pg_index",
	} {
		for _, txn := range [][]string{{sql}, {inDo(sql)}, {inFunction(sql)}, {withRoles(sql)}, {sql, ddl}, {ddl, sql}, {ddl, sql, topLevel(`DROP TABLE other`)}} {
			err := tryCommit(t, conn, txn...)
			require.Equal(t, "0A000", sqlState(err), "%q: %v", txn, err)
			require.ErrorContains(t, err, "system catalog "+catalog, txn)
		}
		require.NoError(t, tryCommit(t, conn, `SAVEPOINT s`, sql, `ROLLBACK TO s`, ddl), sql)
	}
	require.ErrorContains(t, tryCommit(t, conn, `SET LOCAL track_counts = off`, renameLabel), "pg_enum")
	require.ErrorContains(t, tryCommit(t, conn, `SET LOCAL ROLE somebody`, inFunction(renameLabel)), "pg_enum")
}

func TestWhatFunctionsWouldKeepOnOneNodeIsRefused(t *testing.T) {
	conn := bypassNode(t)
	db := conn.Config().Database
	for sql, cause := range map[string]string{
		`ALTER DATABASE ` + db + ` OWNER TO somebody`:                "database's owner",
		`REVOKE TEMP ON DATABASE ` + db + ` FROM public`:             "privileges",
		`UPDATE pg_database SET datconnlimit = 9`:                    "pg_database",
		`CREATE ROLE other`:                                          "roles",
		`ALTER ROLE somebody NOLOGIN`:                                "roles",
		`ALTER ROLE somebody SET work_mem = 999`:                     "roles",
		`GRANT pg_monitor TO somebody`:                               "roles",
		`DROP ROLE idle`:                                             "roles",
		`CREATE EVENT TRIGGER e ON sql_drop EXECUTE FUNCTION noop()`: "event trigger",
		`ALTER EVENT TRIGGER theirs DISABLE`:                         "event trigger",
		`DROP EVENT TRIGGER theirs`:                                  "event trigger",
		`GRANT SET ON PARAMETER work_mem TO somebody`:                "pg_parameter_acl",
		`REASSIGN OWNED BY somebody TO postgres`:                     "table public.theirs",
		`REASSIGN OWNED BY earlier TO postgres`:                      "a schema",
		`EXPLAIN ANALYZE SELECT 1 INTO made`:                         "table public.made",
		`SELECT lo_create(0)`:                                        "large object",
		`SELECT lo_put(4711, 0, 'y')`:                                "large object",
		`SELECT lo_unlink(4711)`:                                     "large object",
	} {
		err := tryCommit(t, conn, topLevel(`CREATE ROLE earlier; CREATE ROLE idle; CREATE SCHEMA AUTHORIZATION earlier`), inFunction(sql))
		require.Equal(t, "0A000", sqlState(err), "%s: %v", sql, err)
		require.ErrorContains(t, err, cause, sql)
	}
}

func TestDDLWithoutEventTriggersIsRefused(t *testing.T) {
	conn := bypassNode(t)
	if len(query(t, conn, `SELECT FROM pg_settings WHERE name = 'event_triggers'`)) == 0 {
		t.Skip("PostgreSQL has event_triggers from version 17")
	}
	const off = `SET LOCAL event_triggers = off`
	for _, sql := range []string{`CREATE TABLE other ()`, `ALTER TABLE t ADD x int`, `DROP TABLE t`, `DROP TYPE state`, `CREATE SCHEMA s`} {
		require.Equal(t, "0A000", sqlState(tryCommit(t, conn, off, inDo(sql))), sql)
		require.Equal(t, "0A000", sqlState(tryCommit(t, conn, off, topLevel(sql), `RESET event_triggers`)), sql)
	}
	require.NoError(t, tryCommit(t, conn, off, topLevel(`DROP EVENT TRIGGER theirs`), `INSERT INTO t VALUES (1)`))
}

func TestOrdinaryWorkPassesCommitCheck(t *testing.T) {
	conn := bypassNode(t)
	steps := []string{
		`INSERT INTO t VALUES (1) ON CONFLICT DO NOTHING`, `TRUNCATE t, counted RESTART IDENTITY`, `ANALYZE t`, `CLUSTER t USING t_pkey`, `REINDEX TABLE t`,
		`SELECT mtm.setval('counted_id_seq', 7); SET CONSTRAINTS ALL IMMEDIATE`, `SELECT mtm.alter_sequences()`, `SELECT mtm.make_table_local('theirs')`,
		`CREATE TEMP TABLE tmp (id serial UNIQUE DEFERRABLE)`, `DISCARD TEMP`, `EXPLAIN ANALYZE SELECT 1 INTO TEMP explained`,
		`ALTER DATABASE ` + conn.Config().Database + ` CONNECTION LIMIT 99`, `ALTER DATABASE ` + conn.Config().Database + ` SET work_mem = 999`,
		`SELECT FROM pg_class WHERE oid = 't'::regclass FOR UPDATE`, `UPDATE pg_class SET reltuples = mtm.planner_statistics() + 9 WHERE oid = 't'::regclass`,
		topLevel(`CREATE TABLE nokey (a int UNIQUE DEFERRABLE)`), topLevel(`CREATE ROLE other IN ROLE somebody`), topLevel(`DROP EVENT TRIGGER theirs`),
		topLevel(`CREATE EXTENSION citext VERSION '1.4'; ALTER EXTENSION citext UPDATE`), inDo(`COMMENT ON TABLE t IS 'x'; ALTER FUNCTION run COST 5`),
		withRoles(`CREATE ROLE third; GRANT ALL ON t TO third; ALTER ROLE third SET work_mem = 999`),
		`SAVEPOINT s; ` + inDo(`CREATE TABLE gone (); CREATE FUNCTION gone() RETURNS int RETURN 1`) + `; ROLLBACK TO s`,
	}
	for _, sql := range steps {
		require.NoError(t, tryCommit(t, conn, sql), sql)
	}
	require.NoError(t, tryCommit(t, conn, steps...))
	slices.Reverse(steps)
	require.NoError(t, tryCommit(t, conn, steps...))
	require.NoError(t, tryCommit(t, conn, topLevel(`CREATE TABLE nokey (a int)`), `RESET ALL`, `TRUNCATE t`))
	require.NoError(t, tryCommit(t, conn, `SET LOCAL ROLE somebody`, `TRUNCATE t`))
}

// BenchmarkCheckCommit times the check of a transaction that has written no catalog.
func BenchmarkCheckCommit(b *testing.B) {
	conn, err := benchDatabase(b, true)
	require.NoError(b, err)
	_, err = conn.Exec(b.Context(), `SELECT pg_stat_force_next_flush()`)
	require.NoError(b, err)
	b.ResetTimer()
	_, err = conn.Exec(b.Context(), fmt.Sprintf(`SELECT count(mtm.check_commit()) FROM generate_series(1, %d)`, b.N))
	require.NoError(b, err)
}
