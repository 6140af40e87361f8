package retry

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLoopsWakeTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		often, seldom := map[time.Time]bool{}, []time.Time{}
		go func() { _ = Every(ctx, 50*time.Millisecond, func() { often[time.Now()] = true }) }()
		<-time.After(7 * time.Millisecond)
		require.ErrorIs(t, Every(ctx, 200*time.Millisecond, func() { seldom = append(seldom, time.Now()) }), context.DeadlineExceeded)
		synctest.Wait()
		require.InDelta(t, 5, len(seldom), 1)
		for _, at := range seldom {
			require.True(t, often[at], "%v is a wake-up of its own", at)
		}
	})
}
