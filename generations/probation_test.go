package generations

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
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

func TestSlowNodesReturnOneAtATime(t *testing.T) {
	b := newBench(Config{}, 1, 2, 3, 4, 5)
	slow, healthy := mtm.Pace{Usual: 900, Symptom: mtm.SlowJournal}, mtm.Nodes(1, 2, 3)
	b.paces[4], b.paces[5] = slow, slow
	require.Equal(t, healthy, b.run(30_000))

	delete(b.paces, 4)
	b.run(3000)
	delete(b.paces, 5)
	require.Equal(t, healthy.With(4), b.run(10_000), "node 5 has been well for long enough, but node 4 has just returned")

	b.paces[4] = slow
	require.Equal(t, healthy, b.run(1000))
	delete(b.paces, 4)
	require.Equal(t, healthy, b.run(10_000), "the clients have just suffered from node 4")
	require.Equal(t, healthy.With(5), b.run(3000), "node 5 goes before the node that has relapsed")
	require.Equal(t, b.all, b.run(13_000))
}
