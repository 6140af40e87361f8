package generations

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm"
)

// Node 1 sees both ends of the link that has failed.
func TestANodeThatIsLostRepeatedlyDisplacesNoSteadyOne(t *testing.T) {
	all := mtm.Nodes(1, 2, 3)
	m := New(Config{ID: 1, Initial: mtm.Generation{Num: 1, Members: all, Configured: all}}, mtm.RecGeneration{}, 0)
	chosen := func() mtm.NodeSet {
		return m.steadiest(map[mtm.NodeID]mtm.NodeSet{1: all, 2: mtm.Nodes(1, 2), 3: mtm.Nodes(1, 3)})
	}
	require.Equal(t, mtm.Nodes(1, 2), chosen())
	m.peers[2].probation.losses = 2
	require.Equal(t, mtm.Nodes(1, 3), chosen())
}
