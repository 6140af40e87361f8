package schema

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWhoControlsWhatAStringBodyNames(t *testing.T) {
	node := connectAs(t, newDatabase(t), "postgres")
	require.NoError(t, Install(testContext(t), node, threeNodes(1)))
	long := strings.Repeat("n", 70)
	mustExec(t, node, `CREATE ROLE body_author; CREATE ROLE body_creator; REVOKE ALL ON SCHEMA public FROM public;
		CREATE SCHEMA boss; CREATE SCHEMA theirs; CREATE SCHEMA "Odd Name"; CREATE SCHEMA shared; GRANT CREATE ON SCHEMA shared TO body_creator;
		CREATE FUNCTION theirs.f() RETURNS int RETURN 1; CREATE FUNCTION "Odd Name"."a$b"() RETURNS int RETURN 1;
		CREATE FUNCTION theirs.`+long+`() RETURNS int RETURN 1; CREATE VIEW theirs.v AS SELECT 1 AS n;
		ALTER FUNCTION theirs.f OWNER TO body_author; ALTER FUNCTION "Odd Name"."a$b" OWNER TO body_author;
		ALTER FUNCTION theirs.`+long+` OWNER TO body_author; ALTER VIEW theirs.v OWNER TO body_author;
		CREATE VIEW boss.over AS SELECT theirs.f() AS n; CREATE TABLE shared.plain (n int); CREATE FUNCTION shared.g() RETURNS int RETURN 1;
		CREATE FUNCTION boss.relay() RETURNS int LANGUAGE sql AS 'SELECT theirs.f()';
		CREATE FUNCTION boss.ring() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN boss.ring(); END';
		CREATE FUNCTION boss.checks() RETURNS int RETURN 1; CREATE TABLE boss.t (n int CHECK (boss.checks() > 0));
		CREATE TABLE theirs.heir () INHERITS (boss.t); ALTER TABLE theirs.heir OWNER TO body_author;
		SET check_function_bodies = off`)
	const nobody = "-"
	for definition, want := range map[string]string{
		`sql AS 'SELECT 1'`:                                        nobody,
		`sql AS 'SELECT THEIRS . F()'`:                             "body_author",
		`sql AS 'SELECT "Odd Name"."a$b"()'`:                       "body_author",
		`sql AS 'SELECT theirs.` + long + `()'`:                    "body_author",
		`sql AS 'SELECT n FROM theirs.v'`:                          "body_author",
		`sql AS 'SELECT n FROM boss.over'`:                         "body_author",
		`sql AS 'SELECT boss.relay()'`:                             "body_author",
		`sql AS 'SELECT n FROM boss.t'`:                            "body_author", // reads its heir
		`sql AS 'SELECT boss.ring()'`:                              nobody,
		`sql RETURN boss.relay()`:                                  "body_author",
		`sql SET search_path = theirs AS 'SELECT f()'`:             "body_author",
		`sql SECURITY DEFINER AS 'SELECT theirs.f()'`:              nobody,
		`sql AS 'SELECT n FROM shared.plain'`:                      nobody,
		`sql AS 'SELECT shared.g()'`:                               "body_creator", // who can overload it
		`sql AS 'SELECT 1 OPERATOR(shared.+) 1'`:                   "body_creator",
		`sql SET search_path = shared AS 'SELECT abs(1)'`:          "body_creator",
		`plpgsql AS 'BEGIN EXECUTE current_setting(''x.y''); END'`: "body_author",
	} {
		mustExec(t, node, `CREATE OR REPLACE FUNCTION boss.checks() RETURNS int LANGUAGE `+definition)
		require.Equal(t, []string{want}, query(t, node, `SELECT mtm.controlling_role('boss.t')::regrole`), definition)
	}
	mustExec(t, node, `CREATE OR REPLACE FUNCTION boss.checks() RETURNS int LANGUAGE sql AS 'SELECT relay()'`)
	require.Equal(t, []string{nobody}, query(t, node, `SELECT mtm.controlling_role('boss.t')::regrole`))
	require.Equal(t, []string{"body_author"}, query(t, node, `SELECT mtm.controlling_role('boss.t', 'boss')::regrole`))
}

func TestANameStaysWhileItsTableIsRead(t *testing.T) {
	db := newDatabase(t)
	reader, owner := connectAs(t, db, "postgres"), connectAs(t, db, "postgres")
	require.NoError(t, Install(testContext(t), reader, threeNodes(1)))
	mustExec(t, owner, `CREATE ROLE schema_owner; CREATE SCHEMA lent AUTHORIZATION schema_owner; CREATE TABLE lent.t AS SELECT 1 AS n;
		SET lock_timeout = '10ms'; SELECT pg_advisory_lock(1)`)
	done := make(chan error, 1)
	go func() {
		_, err := reader.Exec(t.Context(), "SELECT mtm.read_as('lent.t', 'SELECT pg_advisory_xact_lock(n)::text FROM t')")
		done <- err
	}()
	require.Eventually(t, func() bool {
		return len(query(t, owner, "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND objid = 1 AND NOT granted")) > 0
	}, time.Minute, time.Millisecond)
	_, err := owner.Exec(t.Context(), "ALTER SCHEMA lent RENAME TO other")
	require.Equal(t, "55P03", sqlState(err))
	mustExec(t, owner, "SELECT pg_advisory_unlock(1)")
	require.NoError(t, <-done)
	mustExec(t, owner, "RESET lock_timeout; ALTER SCHEMA lent RENAME TO other")
}

func TestConfinedCodeHasNoSessionsRights(t *testing.T) {
	node := connectAs(t, newDatabase(t), "postgres")
	require.NoError(t, Install(testContext(t), node, threeNodes(1)))
	mustExec(t, node, `CREATE ROLE confined; GRANT CREATE ON SCHEMA public TO confined; CREATE TABLE theirs (n int); CREATE INDEX theirs_n ON theirs (n);
		SET ROLE confined;
		CREATE FUNCTION may_drop() RETURNS boolean IMMUTABLE LANGUAGE plpgsql
			AS $$ BEGIN RETURN mtm.concurrent_table('DROP INDEX', 'public.theirs_n', '') IS NOT NULL; END $$;
		CREATE TABLE own AS SELECT 1 AS n; CREATE MATERIALIZED VIEW refreshed AS SELECT may_drop() WITH NO DATA;
		RESET ROLE; REFRESH MATERIALIZED VIEW refreshed`)
	require.Equal(t, []string{"true"}, query(t, node, `SELECT may_drop()::text`), "the superuser calls it")
	require.Equal(t, []string{"false"}, query(t, node, `SELECT may_drop::text FROM refreshed`))
	require.Equal(t, []string{"false"}, query(t, node, `SELECT mtm.read_as('own', 'SELECT public.may_drop()::text FROM t')`))
}

func TestNoRoleKeepsTheDaemonFromItsLock(t *testing.T) {
	db := newDatabase(t)
	node := connectAs(t, db, "postgres")
	require.NoError(t, Install(testContext(t), node, threeNodes(1)))
	mustExec(t, node, "CREATE ROLE squatter LOGIN")
	mustExec(t, connectAs(t, db, "squatter"), "SELECT pg_advisory_lock(1836346733, 1)")
	require.NoError(t, Announce(testContext(t), node, "test", 30*time.Second))
}
