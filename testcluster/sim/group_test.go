package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

// Runs must have groups that commit, groups that are taken apart, and votes that are acceptances, else nothing of them is tested.
func TestRunsHaveGroupsAndOffers(t *testing.T) {
	together, apart, votes := 0, 0, 0
	for seed := uint64(1); seed <= 60; seed++ {
		w := newWorld(seed, options{})
		w.play()
		require.NoError(t, w.failure)
		for _, r := range w.check.txns {
			for _, gid := range r.parts {
				switch p := w.check.txns[gid]; {
				case p.acked && p.group == r:
					together++
				case p.acked:
					apart++
				}
			}
		}
		for _, rec := range w.nodes[0].disk.records {
			if _, ok := rec.(mtm.RecVote); ok {
				votes++
			}
		}
	}
	t.Logf("committed in a group: %d, after it was taken apart: %d; votes of node 1: %d", together, apart, votes)
	require.Greater(t, together, 60)
	require.Greater(t, apart, 20)
	require.Greater(t, votes, 100)
}
