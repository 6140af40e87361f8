package schema

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
)

const privilegesSQL = `SELECT concat_ws(' ', name, a.grantee::regrole, a.privilege_type) FROM (
	SELECT relname::text, coalesce(relacl, acldefault('r', relowner)) FROM pg_class WHERE relnamespace = 'mtm'::regnamespace AND relkind IN ('r', 'v')
	UNION ALL SELECT oid::regprocedure::text, coalesce(proacl, acldefault('f', proowner)) FROM pg_proc WHERE pronamespace = 'mtm'::regnamespace
	UNION ALL SELECT nspname, nspacl FROM pg_namespace WHERE nspname = 'mtm') o (name, acl), aclexplode(acl) a ORDER BY 1`

func TestDefaultPrivilegesDoNotApply(t *testing.T) {
	testsize.Long(t)
	want := query(t, newNode(t, 1), privilegesSQL)
	node := connectAs(t, newDatabase(t), "postgres")
	mustExec(t, node, `ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM public; ALTER DEFAULT PRIVILEGES GRANT ALL ON FUNCTIONS TO pg_monitor;
		ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO public, pg_monitor; ALTER DEFAULT PRIVILEGES GRANT CREATE ON SCHEMAS TO pg_monitor`)
	require.NoError(t, Install(testContext(t), node, threeNodes(1)))
	require.Equal(t, want, query(t, node, privilegesSQL))
	require.Equal(t, []string{"3"}, query(t, node, `SELECT count(*)::text FROM pg_default_acl WHERE defaclnamespace = 0`))

	// As an older release has left them.
	mustExec(t, node, `BEGIN; ALTER EVENT TRIGGER "!mtm_a_protect_end" DISABLE; GRANT INSERT, TRIGGER ON mtm.said, mtm.setvals TO public, pg_monitor;
		GRANT EXECUTE ON FUNCTION mtm.say TO pg_monitor; GRANT CREATE ON SCHEMA mtm TO pg_monitor; UPDATE mtm.version SET version = 8;
		ALTER EVENT TRIGGER "!mtm_a_protect_end" ENABLE ALWAYS; COMMIT`)
	require.NotEqual(t, want, query(t, node, privilegesSQL))
	require.NoError(t, Upgrade(testContext(t), node))
	require.Equal(t, want, query(t, node, privilegesSQL))
}
