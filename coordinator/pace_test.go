package coordinator

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm"
)

func TestAnExclusionEndsWhatTheLastElectionHoldsAgainstANode(t *testing.T) {
	n := newStage(t, 3, Config{Elections: true, SlowAfter: 50}).nodes[2]
	for range paceSamples {
		n.pace.own.add(delay{millis: 9800, symptom: mtm.SlowElected})
	}
	n.sample()
	require.EqualValues(t, 9800, n.pace.own.usual(50, usualShare).millis)
	n.gen.Members = mtm.Nodes(1, 3)
	n.sample()
	require.Zero(t, n.pace.own.usual(50, usualShare).millis)
}
