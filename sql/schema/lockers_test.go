package schema

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/pg/lockholders"
	"mtm/internal/testutil/testsize"
)

func TestOnlyMtmsOwnLockHoldersAreSpared(t *testing.T) {
	testsize.Long(t)
	node := newNode(t, 1)
	client, own := connectAs(t, node.Config().Database, "postgres"), connectAs(t, node.Config().Database, "postgres")
	mustExec(t, client, `SET application_name = mtm_status; BEGIN READ WRITE; LOCK TABLE mtm.full_identity IN SHARE MODE`)
	mustExec(t, own, `BEGIN READ WRITE; `+workForMtm+`; LOCK TABLE mtm.full_identity IN SHARE MODE`)
	require.NoError(t, lockholders.End(testContext(t), node, 0))
	_, err := client.Exec(testContext(t), `SELECT pg_sleep(10)`) // the signal may be on its way
	require.Error(t, err)
	mustExec(t, own, `COMMIT`)
}
