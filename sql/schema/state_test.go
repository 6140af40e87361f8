package schema

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStateKeepsItsFieldsAndEndsWithItsSavepoint(t *testing.T) {
	node := newNode(t, 1)
	const fields = `{"tag": "a \"b\", (c) \\", "words": "", "recomputed": [1, 2], "counts": {"x,": 3}}`
	mustExec(t, node, `BEGIN; SAVEPOINT s; SELECT mtm.change_state('`+fields+`'), mtm.change_state('{"own": null}')`)
	require.Equal(t, []string{"true"}, query(t, node, `SELECT (jsonb_strip_nulls(to_jsonb(mtm.state())) = '`+fields+`'::jsonb || '{"recomputed": ["1", "2"]}')::text`))
	mustExec(t, node, `ROLLBACK TO s`)
	require.Equal(t, []string{"true"}, query(t, node, `SELECT (mtm.state() IS NULL)::text`))
	require.Equal(t, []string{"true"}, query(t, node, `SELECT (mtm.change_state('{"own": null}') = '')::text`))
	mustExec(t, node, `ROLLBACK`)
}
