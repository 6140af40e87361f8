package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// One node after the other leaves and returns under load, also one of two with a referee, and no commit is aborted for it.
func TestPlannedWorkAbortsNoCommit(t *testing.T) {
	for _, referee := range []bool{false, true} {
		const seeds = 16
		var returns uint64
		for seed := uint64(1); seed <= seeds; seed++ {
			w := newWorld(seed, options{mode: modeRolling, referee: referee})
			w.play()
			require.NoError(t, w.failure, "go run ./testcluster/sim -mode rolling -referee=%v -seed %d -trace", referee, seed)
			returns += w.stepIns
		}
		require.Greater(t, returns, uint64(2*seeds))
	}
}
