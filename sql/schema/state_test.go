package schema

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// An upgrade creates these two under the default privileges of that day, and all DDL calls them as the client.
func TestStateIsReadableWhateverTheDefaultPrivileges(t *testing.T) {
	node := connectAs(t, newDatabase(t), "postgres")
	mustExec(t, node, `ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM public`)
	require.NoError(t, Install(testContext(t), node, threeNodes(1)))
	mustExec(t, node, `ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO public`)
	require.Equal(t, []string{"set_state", "state"}, query(t, node, `SELECT proname::text FROM pg_proc
		WHERE pronamespace = 'mtm'::regnamespace AND proname IN ('state', 'set_state') AND has_function_privilege('public', oid, 'EXECUTE') ORDER BY 1`))
}

func TestStateKeepsItsFieldsAndEndsWithItsSavepoint(t *testing.T) {
	node := newNode(t, 1)
	const fields = `{"tag": "a \"b\", (c) \\", "words": "", "rewritten": [1, 2], "counts": {"x,": 3}}`
	mustExec(t, node, `BEGIN; SAVEPOINT s; SELECT mtm.set_state(jsonb_populate_record(mtm.state(), '`+fields+`'))`)
	require.Equal(t, []string{"true"}, query(t, node, `SELECT (jsonb_strip_nulls(to_jsonb(mtm.state())) = '`+fields+`'::jsonb || '{"rewritten": ["1", "2"]}')::text`))
	mustExec(t, node, `ROLLBACK TO s`)
	require.Equal(t, []string{"true"}, query(t, node, `SELECT (mtm.state() IS NULL)::text`))
	mustExec(t, node, `ROLLBACK`)
}
