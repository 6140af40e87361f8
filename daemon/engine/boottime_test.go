package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAReadingCountsOnlyWhileTheClocksAgree(t *testing.T) {
	const ms = time.Millisecond
	r := reading{nanos: 1000}
	nanos, ok := r.after(100*ms, 100*ms)
	require.True(t, ok)
	require.Equal(t, int64(100*ms+1000), nanos)
	_, ok = r.after(100*ms, time.Hour)
	require.False(t, ok, "the machine has slept")
	_, ok = r.after(100*ms, -time.Hour)
	require.False(t, ok, "the wall clock was set back, which may hide a sleep")

	for range 1000 {
		before, got := bootNanos(), sinceBoot()
		require.LessOrEqual(t, got, bootNanos())
		require.GreaterOrEqual(t, got, before-int64(clockLag*ms))
	}
}
