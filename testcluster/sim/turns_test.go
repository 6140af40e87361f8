package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator/turns"
)

// Transactions must meet every standing, else nothing is tested.
func TestRunsExerciseTurns(t *testing.T) {
	count := map[turns.Standing]int{}
	for seed := uint64(2); seed <= 300; seed += 5 {
		w := newWorld(seed, options{})
		w.play()
		require.NoError(t, w.failure, "go run ./testcluster/sim -seed %d -trace", seed)
		for standing, n := range w.turns.count {
			count[standing] += n
		}
	}
	t.Log(count)
	require.Greater(t, count[turns.Alone], 1000)
	for _, standing := range []turns.Standing{turns.Shared, turns.Lapsed, turns.Overdue, turns.None} { // None counts the waits for a key
		require.Greater(t, count[standing], 5, standing)
	}
}
