package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Locks must be granted, denied, lost and kept over a switch, else nothing is tested.
func TestRunsExerciseLocks(t *testing.T) {
	var granted, denied, lost, kept int
	for seed := uint64(5); seed <= 200; seed += 5 {
		w := newWorld(seed, options{})
		w.play()
		require.NoError(t, w.failure, "go run ./testcluster/sim -seed %d -trace", seed)
		c := w.locks.counts
		granted, denied, lost, kept = granted+c.granted, denied+c.denied, lost+c.lost, kept+c.kept
	}
	require.Greater(t, granted, 400)
	require.Greater(t, denied, 40)
	require.Greater(t, lost, 2)
	require.Greater(t, kept, 2)
}
