package demand_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/daemon/demand"
)

// probe is a part that says which seat it runs on; 0: it does not run.
type probe struct {
	*demand.Part
	seat, lives atomic.Int64
}

func newProbes(t *testing.T, limits demand.Limits, n int) []*probe {
	return probesIn(t, demand.NewPool(limits), n)
}

func probesIn(t *testing.T, pool *demand.Pool, n int) []*probe {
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
		p := newProbes(t, demand.Limits{Linger: time.Second}, 2)
		release := p[0].Keep()
		p[0].StopIfUnused()
		require.Equal(t, []int64{1, 0}, seatsAfter(time.Hour, p))
		release()
		require.Equal(t, []int64{1, 0}, seatsAfter(time.Second-1, p))
		p[1].Keep()()
		require.Equal(t, []int64{1, 2}, seatsAfter(0, p))
		p[1].Keep()()
		require.Equal(t, []int64{0, 0}, seatsAfter(time.Second, p))
		require.EqualValues(t, 1, p[1].lives.Load())
	})
}

func TestAPartLingersAcrossThePausesThatItHasHad(t *testing.T) {
	for pause, lives := range map[time.Duration]int64{time.Minute: 1, 50 * time.Minute: 2, 2 * time.Hour: 5} {
		synctest.Test(t, func(t *testing.T) {
			p := newProbes(t, demand.Limits{Linger: demand.Linger}, 1)
			for range 5 {
				p[0].Keep()()
				p[0].Keep()()
				seatsAfter(pause, p)
			}
			require.Equal(t, lives, p[0].lives.Load(), pause)
			require.Equal(t, []int64{0}, seatsAfter(time.Hour, p))
		})
	}
}

func TestALoanNeitherLengthensNorShortensALife(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newProbes(t, demand.Limits{Linger: time.Minute}, 2)
		p[0].Keep()()
		for _, part := range p {
			release, err := part.Borrow(t.Context())
			require.NoError(t, err)
			release()
		}
		require.Equal(t, []int64{1, 0}, seatsAfter(demand.Brief, p))
		require.Equal(t, []int64{0, 0}, seatsAfter(time.Minute-demand.Brief, p))
	})
}

func TestPartsBeyondTheSeatsCostOnlyTheirOwnStarts(t *testing.T) {
	const seats, rounds = 10, 20
	for _, beyond := range []int{0, 1, 5} {
		synctest.Test(t, func(t *testing.T) {
			p := newProbes(t, demand.Limits{Seats: seats, Linger: time.Hour, Tenure: time.Second}, seats+beyond)
			busy, inTurn := p[0], p[1:]
			var starts int64
			for range rounds {
				for _, part := range inTurn {
					for _, used := range []*probe{part, part, busy} {
						used.Keep()()
						seatsAfter(time.Second, nil)
					}
				}
			}
			for _, part := range p {
				starts += part.lives.Load()
			}
			require.LessOrEqual(t, starts, int64(3*len(p)+rounds*beyond*5/4), "%d parts", len(p))
			require.EqualValues(t, 1, busy.lives.Load())
		})
	}
}

func TestShedLeavesAFewRecentParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := demand.NewPool(demand.Limits{Linger: time.Hour})
		p := probesIn(t, pool, 7)
		defer p[0].Keep()()
		for _, part := range p[1:] {
			part.Keep()()
			seatsAfter(time.Millisecond, nil)
		}
		require.Equal(t, 1, pool.Shed(1))
		require.Equal(t, []int64{1, 0, 3, 4, 5, 6, 7}, seatsAfter(0, p))
		require.Equal(t, 1, pool.Shed(9))
		require.Equal(t, []int64{1, 0, 0, 4, 5, 6, 7}, seatsAfter(demand.Brief, p))
		require.Equal(t, 4, pool.Shed(9))
		require.Equal(t, []int64{1, 0, 0, 0, 0, 0, 0}, seatsAfter(0, p))
	})
}

func TestAPartThatIsAlwaysUsedGivesUpItsSeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newProbes(t, demand.Limits{Seats: 1, Linger: time.Hour, Tenure: time.Second}, 2)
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
