package engine

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"mtm"
	"mtm/coordinator"
)

// A node that has no slot must not serve before it has one; one that cannot replace its slot is not kept out for that.
func TestAMissingSlotIsTriedForUntilItIsThere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var tries, posted atomic.Int32 // a sleep does not synchronize the test with the renewer
		counts := func() []int { return []int{int(tries.Load()), int(posted.Load())} }
		renew := func(context.Context) ([]mtm.GID, error) {
			if tries.Add(1) == 3 {
				return nil, nil
			}
			return nil, errors.New("no slot is free")
		}
		r := newRenewer(renew, func(coordinator.Event) { posted.Add(1) }, slog.New(slog.DiscardHandler), true)
		done := make(chan error, 1)
		go func() { done <- r.run(ctx) }()
		r.want()
		time.Sleep(slotRetry + time.Second)
		require.Equal(t, []int{2, 0}, counts())
		time.Sleep(slotRetry)
		require.Equal(t, []int{3, 1}, counts())
		r.want()
		synctest.Wait()
		require.Equal(t, []int{4, 2}, counts())
		cancel()
		<-done
	})
}
