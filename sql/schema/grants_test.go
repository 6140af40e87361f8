package schema

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRoutinesArePrivateUnlessListed(t *testing.T) {
	require.Equal(t, []string{"ask ff", "drop_node ft", "node_rows ff", "pg_advisory_lock tt", "say ff", "status tt"}, query(t, newNode(t, 1),
		`SELECT DISTINCT concat(proname, ' ', has_function_privilege('public', oid, 'EXECUTE'), has_function_privilege('mtm_admin', oid, 'EXECUTE'))
		FROM pg_proc WHERE pronamespace = 'mtm'::regnamespace AND proname = ANY ('{ask,drop_node,node_rows,pg_advisory_lock,say,status}') ORDER BY 1`))
}
