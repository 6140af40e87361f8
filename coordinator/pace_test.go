package coordinator

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func TestAnExclusionEndsWhatTheLastElectionHoldsAgainstANode(t *testing.T) {
	n := newStage(t, 3, Config{SlowAfter: 50}).nodes[2]
	for range paceSamples {
		n.pace.own.add(delay{millis: 9800, symptom: mtm.SlowElected})
	}
	n.sample()
	require.EqualValues(t, 9800, n.pace.own.usual(50, usualShare).millis)
	n.gen.Members = mtm.Nodes(1, 3)
	n.sample()
	require.Zero(t, n.pace.own.usual(50, usualShare).millis)
}

func TestAnAbsenceWhileElectionsArePausedIsNoSlowness(t *testing.T) {
	s := newStage(t, 3, Config{SlowAfter: 50})
	all, others := []string{"1", "2", "3"}, []mtm.NodeID{2, 3}
	hold := func(on bool) {
		for id := mtm.NodeID(1); id <= 3; id++ {
			s.step(id, Hold{On: on})
		}
	}
	s.elapse(all, 5000)
	hold(true)
	for _, id := range others {
		s.step(id, PeerDown{Node: 1})
		s.step(1, PeerDown{Node: id})
	}
	s.elapse([]string{"2", "3"}, 9000)
	for _, id := range others {
		s.step(id, PeerUp{Node: 1, Incarnation: 1})
		s.step(1, PeerUp{Node: id, Incarnation: 1})
	}
	s.elapse(all, 9300)
	hold(false)
	for s.now < 20_000 {
		s.elapse(all, s.now+100)
		require.Equal(t, mtm.Nodes(1, 2, 3), s.nodes[2].gen.Members, "at %d ms", s.now)
	}
	require.True(t, s.nodes[2].m.Pace().Measured)
}
