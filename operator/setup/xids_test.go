package setup

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
	"mtm/sql/schema"
	"mtm/testcluster"
)

func TestNewServerSkipsTransactionIDsInItsRestart(t *testing.T) {
	testsize.Long(t)
	const target = 5<<32 + 1_000_000_000
	n := testcluster.Start(t, testcluster.Options{Nodes: 1, PostgresOnly: true}).Node(1)
	pg := &postgres{Plan: newPlan(), conn: n.ConnectPg(), database: &schema.Facts{Installed: 1}}
	_, err := pg.isBehind(t.Context(), target)
	require.ErrorIs(t, err, ErrRefused, "a node")
	pg.database = nil
	behind, err := pg.isBehind(t.Context(), target)
	require.NoError(t, err)
	require.True(t, behind)

	log := filepath.Join(t.TempDir(), "verbs")
	manager := fmt.Sprintf(`echo $0 >>%q; [ $0 = start ] || kill -INT %d; while [ -e %q/postmaster.pid ]; do sleep 0.05; done`, log, n.Info().PostgresPid, n.Info().PgData)
	require.NoError(t, pg.planSkip(t.Context(), []string{"sh", "-c", manager, "restart"}, target))
	require.True(t, pg.Disrupts())
	require.NoError(t, pg.Apply(t.Context(), func(string) {}))
	verbs, err := os.ReadFile(log)
	require.NoError(t, err)
	require.Equal(t, "stop\nstart\n", string(verbs))

	n.StartPostgres()
	pg.conn = n.ConnectPg()
	behind, err = pg.isBehind(t.Context(), target)
	require.NoError(t, err)
	require.False(t, behind)
}
