package generations

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func TestAMemberWithoutLoginsStaysOutUntilTheyWork(t *testing.T) {
	b := newBench(Config{}, 1, 2, 3)
	b.paces[3] = mtm.Pace{NoLogin: true, Busy: true, Loaded: true}
	require.Equal(t, b.all, b.run(loginsSettle+loginsHandOver/2))
	nodes, settled := b.nodes[3].NoLogin()
	require.Equal(t, mtm.Nodes(3), nodes)
	require.True(t, settled, "a leader may hand over first")
	require.Equal(t, mtm.Nodes(1, 2), b.run(2000))
	require.Equal(t, mtm.Nodes(1, 2), b.run(100_000))
	require.EqualValues(t, 2, b.nodes[1].State().Gen.Num, "it has not come and gone meanwhile")
	b.paces[3] = mtm.Pace{}
	require.Less(t, b.secondsToReturn(), uint64(10))
}

func TestACommonLossOfLoginsExcludesNobody(t *testing.T) {
	const apart = 5500 // the nodes' tests of logins
	b := newBench(Config{}, 1, 2, 3)
	b.paces[3] = mtm.Pace{NoLogin: true}
	b.run(apart)
	b.paces[1], b.paces[2] = b.paces[3], b.paces[3]
	b.run(60_000)
	b.paces[1], b.paces[2] = mtm.Pace{}, mtm.Pace{}
	b.run(apart)
	_, settled := b.nodes[3].NoLogin()
	require.False(t, settled)
	b.paces[3] = mtm.Pace{}
	b.run(60_000)
	require.EqualValues(t, 1, b.nodes[1].State().Gen.Num)
}

func TestMembersWithoutLoginsStayIfTheyMust(t *testing.T) {
	for policy, failing := range map[SlowPolicy]mtm.NodeSet{ExcludeByMajority: mtm.Nodes(2, 3), ExcludeNever: mtm.Nodes(3)} {
		b := newBench(Config{Slow: policy}, 1, 2, 3)
		for _, id := range failing.IDs() {
			b.paces[id] = mtm.Pace{NoLogin: true}
		}
		require.Equal(t, b.all, b.run(60_000))
		require.Empty(t, b.nodes[1].Slow())
	}
}
