package gateway

import (
	"context"
	"sync"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/feature/rowlock"
	"mtm/sql/gateway/internal/patience"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/session"
)

// usualTurnWait is how long a session waits for the turn before its backend waits too, so that pg_cancel_backend can end that. Most waits are
// shorter, and cost no query.
const usualTurnWait = 100 * time.Millisecond

// awaitTurn performs call. The session's timeouts do not apply, because one server might not have waited at all.
func awaitTurn(ctx context.Context, c plan.Conn, call session.AwaitTurn) *mtm.Error {
	var long <-chan time.Time
	if call.MayAsk {
		long = time.After(usualTurnWait)
	}
	answered := false
	wait := func(ctx context.Context) *mtm.Error {
		select {
		case <-call.Answered:
			answered = true
		case <-long:
		case <-ctx.Done():
		}
		return nil
	}
	if e := c.Await(ctx, plan.Wait{Run: wait}); answered || e != nil {
		return e
	}
	return patience.Await(ctx, c, patience.Wait{Run: wait, Untimed: true})
}

// lapseLimit bounds the time in which a transaction takes its keys. The turn does not wait for all of it.
const lapseLimit = 10 * time.Second

// Lapse has the transactions of these PostgreSQL processes exchange their node's turn for the keys of their rows. It does not block.
func (s *Server) Lapse(pids []uint32) {
	s.background(func() {
		ctx, cancel := context.WithTimeout(context.Background(), lapseLimit)
		defer cancel()
		// All take their keys first, because one may wait for another's row.
		for _, step := range []func(*rowlock.Feature, context.Context){(*rowlock.Feature).TakeKeys, (*rowlock.Feature).Mark} {
			var all sync.WaitGroup
			for _, pid := range pids {
				if d := s.driverOf(int32(pid)); d != nil {
					all.Go(func() { step(&d.features.rows, ctx) })
				}
			}
			all.Wait()
		}
	})
}

// exposure is that of the session, for any goroutine.
func (d *driver) exposure() (x plan.Exposure) {
	d.input(bystander, func(s *session.Session) { x = s.Exposure() })
	return x
}
