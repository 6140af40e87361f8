package schema

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testpg"
	"mtm/internal/testutil/testsize"
)

func TestRunnersCannotBeChangedAndAreInNobodysWay(t *testing.T) {
	testsize.Long(t)
	ctx := testContext(t)
	node := connectAs(t, newDatabase(t), "postgres")
	db := node.Config().Database
	empty := catalog(t, node)
	require.NoError(t, Install(ctx, node, threeNodes(1)))
	mustExec(t, node, `CREATE ROLE runner_owner LOGIN; CREATE ROLE runner_heir; CREATE SCHEMA own AUTHORIZATION runner_owner;
		GRANT CREATE ON SCHEMA mtm TO runner_owner; GRANT CREATE ON DATABASE `+db+` TO runner_owner; GRANT runner_heir TO runner_owner`)
	mustExec(t, node, `SELECT mtm.make_runner('runner_owner'::regrole), mtm.make_runner('runner_owner'::regrole)`)
	const list = `SELECT r::regproc FROM mtm.runners() r`
	runners := query(t, node, list)
	require.Len(t, runners, 1)
	require.Empty(t, query(t, node, `SELECT mtm.user_objects()`))

	owner := connectAs(t, db, "runner_owner")
	mustExec(t, owner, `CREATE EXTENSION tsm_system_rows SCHEMA own; CREATE PROCEDURE own.p() LANGUAGE sql AS ''; GRANT ALL ON PROCEDURE own.p TO public`)
	for sql, code := range map[string]string{
		`ALTER PROCEDURE @ SECURITY INVOKER`: "42501", `ALTER ROUTINE @ SET search_path = own`: "42501",
		`ALTER PROCEDURE @ RENAME TO x`: "42501", `ALTER PROCEDURE @ OWNER TO runner_heir`: "42501", `ALTER PROCEDURE @ OWNER TO runner_owner`: "42501",
		`ALTER PROCEDURE @ DEPENDS ON EXTENSION tsm_system_rows`: "42501", `ALTER EXTENSION tsm_system_rows ADD PROCEDURE @`: "42501",
		`CREATE OR REPLACE PROCEDURE @(statements text[], query text, INOUT result record) LANGUAGE plpgsql AS 'BEGIN END'`: "42501", `COMMENT ON PROCEDURE @ IS 'x'`: "42501",
		`GRANT EXECUTE ON PROCEDURE @ TO public`: "42501", `REVOKE ALL ON ROUTINE @ FROM public`: "42501", `CALL @('{}', NULL, NULL)`: "42501",
		`SELECT mtm.run_all('runner_owner'::regrole, '{SELECT}')`: "42501", `SELECT mtm.make_runner(10)`: "42501",
		`DROP PROCEDURE @ CASCADE`: "2BP01", `CREATE VIEW own.v AS SELECT @('{}', NULL, NULL)`: "42809",
	} {
		_, err := owner.Exec(ctx, strings.ReplaceAll(sql, "@", runners[0]))
		require.Equal(t, code, sqlState(err), "%s: %v", sql, err)
	}
	_, err := owner.Exec(ctx, `ALTER PROCEDURE `+runners[0]+` SET SCHEMA own`)
	require.Contains(t, []string{"42501", "XX000"}, sqlState(err)) // later versions miss its dependency on the schema before our trigger fires
	mustExec(t, node, `SELECT mtm.run_all('runner_owner'::regrole, '{CREATE TABLE own.made ()}') IS NULL`)
	require.Equal(t, []string{"runner_owner"}, query(t, node, `SELECT relowner::regrole FROM pg_class WHERE relname = 'made'`))

	require.NoError(t, owner.Close(ctx))
	mustExec(t, node, `REASSIGN OWNED BY runner_owner TO runner_heir; DROP OWNED BY runner_owner; DROP ROLE runner_owner`)
	require.Equal(t, runners, query(t, node, list))
	dump, err := exec.CommandContext(ctx, testpg.Program("pg_dump"), "--schema-only",
		strings.TrimSuffix(dsn(db, "postgres"), " default_query_exec_mode=exec")).CombinedOutput()
	require.NoError(t, err, "%.500s", dump)
	require.NotContains(t, string(dump), runners[0])

	mustExec(t, node, `SELECT mtm.make_runner('runner_heir'::regrole)`)
	require.Equal(t, []string{"runner_heir"}, query(t, node, `SELECT proowner::regrole FROM pg_proc WHERE proname LIKE 'run as %'`))
	mustExec(t, node, `UPDATE mtm.version SET version = 5`)
	require.NoError(t, Upgrade(ctx, node))
	require.Empty(t, query(t, node, list))

	mustExec(t, node, `SELECT mtm.make_runner('runner_heir'::regrole)`)
	mustExec(t, node, `DROP OWNED BY runner_heir CASCADE; DROP ROLE runner_heir`)
	require.NoError(t, Uninstall(ctx, node))
	require.Equal(t, empty, catalog(t, node))
}

// backToVersion5 takes away what version 6 has added, and restores the function that it has replaced.
const backToVersion5 = `DROP EVENT TRIGGER "!mtm_a_protect_runners";
	DROP ROUTINE mtm.protect_runners, mtm.runner, mtm.runner_name, mtm.runners, mtm.drop_runner, mtm.has_runner, mtm.make_runner,
		mtm.ddl_runner, mtm.after_running, mtm.replay_as, mtm.begin_replay CASCADE;
	CREATE FUNCTION mtm.begin_replay() RETURNS text LANGUAGE sql RETURN 'version 5';
	UPDATE mtm.version SET version = 5`

func TestUpgradeFromVersion5AddsRunners(t *testing.T) {
	node := connectAs(t, newDatabase(t), "postgres")
	require.NoError(t, Install(testContext(t), node, threeNodes(1)))
	mustExec(t, node, `CREATE ROLE owner_of_version_5`)
	mustExec(t, node, backToVersion5)

	require.NoError(t, Upgrade(testContext(t), node))
	require.Equal(t, []string{""}, query(t, node, `SELECT mtm.begin_replay()`))
	require.Empty(t, query(t, node, `SELECT mtm.user_objects()`))
	mustExec(t, node, `SELECT mtm.make_runner('owner_of_version_5'::regrole)`)
	runners := query(t, node, `SELECT r::regproc FROM mtm.runners() r`)
	require.Len(t, runners, 1)
	_, err := node.Exec(testContext(t), `ALTER PROCEDURE `+runners[0]+` SECURITY INVOKER`)
	require.ErrorContains(t, err, "42501")
}
