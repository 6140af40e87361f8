package coordinator

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A slow PREPARE is let be in a lull, but must not hold up the failover that follows.
func TestTheGateIsClosedAgainWhenAMemberIsLostInALull(t *testing.T) {
	s := newStage(t, 3, Config{Lull: 800})
	all := []string{"1", "2", "3"}
	s.elapse(all, 500)
	s.step(3, StepOut{Patience: 60_000})
	n := s.nodes[1]
	closes := func() (list []bool) {
		for _, a := range n.Ready().Do {
			if c, ok := a.(CloseGate); ok {
				list = append(list, c.Lull)
			}
		}
		return list
	}
	for _, m := range s.matching(anyMessage) {
		n.Step(Received{Message: m})
	}
	require.Equal(t, []bool{true}, closes())
	n.Step(PeerDown{Node: 2})
	require.Equal(t, []bool{false}, closes())
	n.Step(PeerDown{Node: 3})
	require.Empty(t, closes())
}
