package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Runs must have commits that outlive a switch, and nodes that are excluded although they answer, else nothing of S11 is tested.
func TestSteadyRunsCarryCommitsAndExcludeSlowNodes(t *testing.T) {
	carried, excluded := 0, 0
	for seed := uint64(1); seed <= 80; seed++ {
		w := newWorld(seed, options{mode: modeSteady, nodes: 3})
		w.play()
		require.NoError(t, w.failure, "go run ./testcluster/sim -mode steady -nodes 3 -seed %d -trace", seed)
		for gid, r := range w.check.txns {
			if r.acked && r.unit().gid.Gen > gid.Gen {
				carried++
			}
		}
		if s := w.node(w.steady.sick.IDs()[0]).sickness; s != sickDies && s != sickFreezes && s != sickFlaps && len(w.check.gens) > 1 {
			excluded++
		}
	}
	require.Greater(t, carried, 20)
	require.Greater(t, excluded, 2)
}
