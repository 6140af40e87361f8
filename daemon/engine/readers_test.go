package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
)

func TestReadersAndPledgesExcludeEachOther(t *testing.T) {
	waits := make(chan struct{}, 1)
	r := &readers{lease: newLease(newClock(), time.Minute), waited: func() { waits <- struct{}{} }}
	require.False(t, r.exclude(), "readers_wait is off")
	r.enabled = true
	require.True(t, r.exclude())

	require.True(t, r.Enter())
	entered := make(chan error, 1)
	go func() { entered <- r.CatchUp(t.Context()) }()
	<-waits
	require.False(t, r.exclude(), "a reader waits only for the pledges before it")
	require.Empty(t, entered)
	r.follow(coordinator.New(coordinator.Config{}), 0)
	require.NoError(t, <-entered)
	require.False(t, r.exclude(), "its request may take another snapshot")
	r.Leave()
	require.GreaterOrEqual(t, r.recent.Load(), uint64(recentFor))

	r.recent.Store(0)
	require.True(t, r.exclude())
	r.lease.limit = time.Millisecond
	require.ErrorIs(t, r.CatchUp(t.Context()), errPledged, "the wait is bounded")
}
