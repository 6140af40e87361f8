package demand_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/node/demand"
)

// probe is a part that says which seat it runs on; 0: it does not run.
type probe struct {
	*demand.Part
	seat, lives atomic.Int64
}

func newProbes(t *testing.T, limits demand.Limits, n int) []*probe {
	pool := demand.NewPool(limits)
	var running sync.WaitGroup
	running.Go(func() { _ = pool.Run(t.Context()) })
	t.Cleanup(running.Wait)
	probes := make([]*probe, n)
	for i := range probes {
		p := &probe{}
		p.Part = pool.Add(func(seat int) func(context.Context) {
			return func(ctx context.Context) {
				p.lives.Add(1)
				p.seat.Store(int64(seat))
				<-ctx.Done()
				p.seat.Store(0)
			}
		})
		probes[i] = p
	}
	return probes
}

// seatsAfter lets the bubble's clock advance.
func seatsAfter(d time.Duration, probes []*probe) (seats []int64) {
	<-time.After(d)
	synctest.Wait()
	for _, p := range probes {
		seats = append(seats, p.seat.Load())
	}
	return seats
}

func TestAPartOutlastsItsUseForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newProbes(t, demand.Limits{Spare: 1, Linger: time.Second}, 2)
		release := p[0].Keep()
		p[0].StopIfUnused()
		require.Equal(t, []int64{1, 0}, seatsAfter(time.Hour, p))
		release()
		require.Equal(t, []int64{1, 0}, seatsAfter(time.Second-1, p))
		p[1].Keep()()
		require.Equal(t, []int64{0, 2}, seatsAfter(0, p), "one may be spare")
		p[1].Keep()()
		require.Equal(t, []int64{0, 0}, seatsAfter(time.Second, p))
		require.EqualValues(t, 1, p[1].lives.Load())
	})
}

func TestAPartThatIsAlwaysUsedGivesUpItsSeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newProbes(t, demand.Limits{Seats: 1, Spare: 1, Linger: time.Hour, Tenure: time.Second}, 2)
		release, err := p[0].Use(t.Context())
		require.NoError(t, err)
		go func() { _, _ = p[1].Use(t.Context()) }()
		require.Equal(t, []int64{1, 0}, seatsAfter(2*time.Second, p), "its user has not left")

		soon, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = p[0].Use(soon)
		require.ErrorIs(t, err, context.DeadlineExceeded, "it takes no new user")
		release()
		require.Equal(t, []int64{0, 1}, seatsAfter(0, p))
	})
}
