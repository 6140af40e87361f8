package generations

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

var forcedPair = mtm.Nodes(1, 2)

// grantedTo1 is a referee by whose grant node 1 goes on alone, and that node 2 has told of a forced quorum.
func grantedTo1(t *testing.T) *Arbiter {
	a := NewArbiter(mtm.RefereeState{Pair: forcedPair, Holder: 1, Gen: 5, Floor: 1})
	answer, changed := a.Ask(mtm.RefereeRequest{Kind: mtm.RefereeClear, Node: 2, Gen: mtm.EpochSize, Configured: mtm.Nodes(2)})
	require.True(t, answer.OK && changed)
	return a
}

func TestTheRefereeGrantsNothingToAnEarlierEpoch(t *testing.T) {
	answer, _ := grantedTo1(t).Ask(mtm.RefereeRequest{Kind: mtm.RefereeGrant, Node: 1, Gen: 6, Configured: forcedPair, Since: 1, LastOnline: 5})
	require.False(t, answer.OK)
	require.Zero(t, answer.Holder)
}

// A node of both may belong to a new cluster that uses an old referee.
func TestOnlyAWinnerIsSupersededByTheReferee(t *testing.T) {
	for members, superseded := range map[mtm.NodeSet]bool{mtm.Nodes(1): true, forcedPair: false} {
		gen := mtm.Generation{Num: 5, Members: members, Configured: forcedPair}
		m := New(Config{ID: 1, Referee: true}, mtm.RecGeneration{Gen: gen, Vote: gen, LastOnline: 5, Since: 1}, 0)
		for _, now := range []uint64{1000, 2000} {
			m.Tick(now)
			for _, r := range m.Ready().Ask {
				answer, _ := grantedTo1(t).Ask(r)
				m.RefereeSaid(answer)
			}
		}
		require.Equal(t, superseded, m.Superseded())
		require.Zero(t, m.LeaseEnd())
		require.EqualValues(t, 5, m.State().Vote.Num)
	}
}

func TestAKeptNodeLearnsNoGenerationFromASupersededOne(t *testing.T) {
	gen := mtm.Generation{Num: mtm.EpochSize, Members: forcedPair, Configured: forcedPair}
	m := New(Config{ID: 1}, mtm.RecGeneration{Gen: gen, Vote: gen, LastOnline: gen.Num}, 0)
	m.PeerUp(3)
	gen.Num++
	m.Receive(3, mtm.Heartbeat{Gen: gen, LastOnline: 1})
	require.EqualValues(t, mtm.EpochSize, m.State().Gen.Num)
}
