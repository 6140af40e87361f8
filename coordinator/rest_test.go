package coordinator

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/generations"
	"mtm/internal/mtm"
)

func restingStage(t *testing.T) *stage {
	s := newStage(t, 3, Config{})
	s.elapse([]string{"1", "2", "3"}, 2000)
	require.NotZero(t, s.nodes[1].Rest())
	return s
}

// nextTick lets as much time pass as those nodes allow, and delivers what they say to each other.
func (s *stage) nextTick(nodes mtm.NodeSet) {
	wait := uint64(generations.Lease)
	for _, id := range nodes.IDs() {
		wait = min(wait, max(s.nodes[id].Rest(), 10))
	}
	s.now += wait
	for _, id := range nodes.IDs() {
		s.step(id, Tick{Now: s.now})
	}
	for n := 1; n > 0; {
		n = s.deliver(func(m mtm.Message) bool { return nodes.Has(m.From) && nodes.Has(m.To) })
	}
}

func TestIdleNodesTickSeldomAndKeepTheirLease(t *testing.T) {
	s := restingStage(t)
	ticks := 0
	for end := s.now + 10_000; s.now < end; ticks++ {
		s.nextTick(s.all)
		for id, n := range s.nodes {
			require.Greater(t, n.m.LeaseEnd(), s.now+n.Rest(), "the lease of node %d ends while it rests", id)
		}
	}
	require.Less(t, ticks, 100)
	require.EqualValues(t, 1, s.nodes[1].Status().Generation.Num)
}

func TestANodeWithWorkDoesNotRest(t *testing.T) {
	s := restingStage(t)
	s.begin(mtm.GID{Origin: 1, Gen: 1, Seq: 1}, 1)
	require.Zero(t, s.nodes[1].Rest())
}

func TestRestDoesNotDelayTheExclusionOfASilentNode(t *testing.T) {
	two := mtm.NodeSet(0).With(1).With(2)
	excludedAfter := func(pass func(*stage)) uint64 {
		s := restingStage(t)
		began := s.now
		for s.nodes[1].Status().Generation.Members != two {
			require.Less(t, s.now, began+60_000)
			pass(s)
		}
		return s.now - began
	}
	ticking := excludedAfter(func(s *stage) { s.elapse([]string{"1", "2"}, s.now+20) })
	resting := excludedAfter(func(s *stage) { s.nextTick(two) })
	require.InDelta(t, ticking, resting, 50)
}
