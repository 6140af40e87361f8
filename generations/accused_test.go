package generations

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func TestAccusationsLeaveAMajority(t *testing.T) {
	type paces = map[mtm.NodeID]mtm.Pace
	for name, tc := range map[string]struct {
		paces paces
		stay  mtm.NodeSet
	}{
		"one witness is enough":         {paces{2: {Outvoted: mtm.Nodes(3)}}, mtm.Nodes(1, 2)},
		"whatever its excuse":           {paces{2: {Outvoted: mtm.Nodes(3)}, 3: {Loaded: true, Blocked: true, Busy: true}}, mtm.Nodes(1, 2)},
		"of two, one stays":             {paces{1: {Outvoted: mtm.Nodes(3)}, 3: {Outvoted: mtm.Nodes(2)}}, mtm.Nodes(1, 3)},
		"a node that is online is kept": {paces{1: {Overdue: mtm.Nodes(3)}}, mtm.Nodes(1, 2, 3)},
	} {
		b := newBench(Config{}, 1, 2, 3)
		b.paces = tc.paces
		require.Equal(t, tc.stay, b.run(1000), name)
	}
}

func TestABusyNodeIsNotComparedWithIdleOnes(t *testing.T) {
	b := newBench(Config{}, 1, 2, 3)
	b.paces[3] = mtm.Pace{Busy: true, Usual: 300}
	require.Equal(t, b.all, b.run(2000))
	require.EqualValues(t, 300, b.nodes[3].Overloaded().Millis)

	b.paces[3] = mtm.Pace{Busy: true, Usual: 600}
	require.Equal(t, mtm.Nodes(1, 2), b.run(1000))

	// The load follows the clients to the next node.
	b.paces[3], b.paces[2] = mtm.Pace{}, mtm.Pace{Busy: true, Usual: 900}
	require.Equal(t, b.all, b.run(30_000))
	require.EqualValues(t, 900, b.nodes[2].Overloaded().Millis)

	// A node that hangs leaves all the same.
	b.paces[2] = mtm.Pace{Busy: true, Usual: 3000}
	require.Equal(t, mtm.Nodes(1, 3), b.run(1000))
}
