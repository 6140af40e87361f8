package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
)

// The runs must also have forced quorums of one node and of several, and ended transactions both ways, else nothing is tested.
func TestForcedQuorumsHoldAllInvariants(t *testing.T) {
	const seeds = 48 // scripts/sim.sh runs more
	sizes, verdicts, replaced := map[int]int{}, map[bool]int{}, 0
	for seed := uint64(1); seed <= seeds; seed++ {
		w := newWorld(seed, options{force: true})
		w.play()
		require.NoError(t, w.failure, "go run ./testcluster/sim -force -seed %d -trace", seed)
		if w.forcer.forced {
			sizes[w.forcer.keep.Len()]++
		}
		for _, v := range w.forcer.plan.Verdicts {
			if v.Reason != coordinator.ReasonKnown {
				verdicts[v.Commit]++
			}
		}
		if w.operator != nil {
			replaced += w.operator.done
		}
	}
	for what, count := range map[string]int{"one kept": sizes[1], "two kept": sizes[2], "commits": verdicts[true], "aborts": verdicts[false], "replaced": replaced} {
		require.NotZero(t, count, what)
	}
}
