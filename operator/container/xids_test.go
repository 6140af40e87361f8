package container

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/admin/lifecycle"
	"mtm/internal/testutil/testsize"
	"mtm/testcluster"
)

func TestOnlyAnEmptyNodeSkipsToTheClustersTransactionIDs(t *testing.T) {
	testsize.Long(t)
	c := testcluster.Start(t, testcluster.Options{Nodes: 2, NoInit: true, NoProxy: true}) // node 1 is an epoch ahead
	nodes, done, err := c.Dev().AdminNodes()
	require.NoError(t, err)
	defer done()
	for _, n := range nodes {
		require.Eventually(t, func() bool { return lifecycle.NextXID(t.Context(), n) != 0 }, time.Minute, 50*time.Millisecond)
	}
	require.NoError(t, askToSkip(t.Context(), nodes[0], nodes[1:]), "it is ahead")
	require.Zero(t, skipTarget(t.Context(), nodes[0]))
	require.ErrorContains(t, askToSkip(t.Context(), nodes[1], nodes[:1]), "far behind")
	require.EqualValues(t, 1, skipTarget(t.Context(), nodes[1])>>32)

	_, err = c.Node(2).ConnectPg().Exec(t.Context(), "CREATE TABLE own ()")
	require.NoError(t, err)
	require.Zero(t, skipTarget(t.Context(), nodes[1]))
}
