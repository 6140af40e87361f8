package reinit

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

func TestNodeKeepsACopyThatMayBeTheNewest(t *testing.T) {
	in := func(status mtm.Status, generation uint64, members ...mtm.NodeID) *coordinator.Status {
		return &coordinator.Status{ID: 3, Status: status, Generation: mtm.Generation{Num: generation, Members: mtm.Nodes(members...)}}
	}
	const without = 7
	require.NoError(t, mayDiscard(nil, without))
	require.NoError(t, mayDiscard(in(mtm.StatusDisabled, 7, 1, 2), without))
	require.NoError(t, mayDiscard(in(mtm.StatusIsolated, 6, 1, 2, 3), without))
	require.Error(t, mayDiscard(nil, 0))
	require.Error(t, mayDiscard(in(mtm.StatusOnline, 6, 3), without))
	require.Error(t, mayDiscard(in(mtm.StatusIsolated, 8, 1, 2, 3), without))
	require.Error(t, mayDiscard(in(mtm.StatusRecovery, 8, 1, 2, 3), without))
}
