// Package winner lets a statement that has lost against long work wait for the end of that work before it is repeated.
package winner

import (
	"context"
	"sync"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/patience"
	"mtm/sql/gateway/internal/plan"
)

// Waits is the waits of all sessions. The zero value is ready.
type Waits struct {
	Await   func(context.Context, mtm.Winner) error // gateway.Config.AwaitWinner
	Refused func() *mtm.Error                       // gateway.Commits.Refused

	mu   sync.Mutex
	open map[int32]wait // by PostgreSQL process
}

type wait struct {
	winner mtm.Winner
	end    context.CancelCauseFunc
}

// Loss is what a statement has lost against.
type Loss struct {
	Err            *mtm.Error    // has the Winner
	Waited, Passed time.Duration // already: for this winner, and since the statement began
}

// Wait waits in the session of process pid, as PostgreSQL would wait for the winner's lock. seen: the winner's end was.
func (w *Waits) Wait(ctx context.Context, c plan.Conn, pid int32, loss Loss) (seen bool, e *mtm.Error) {
	if w.Await == nil {
		return false, nil
	}
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	defer w.enter(pid, wait{*loss.Err.Winner, end})()
	await := plan.Wait{
		Run:   func(ctx context.Context) *mtm.Error { seen = w.Await(ctx, *loss.Err.Winner) == nil; return nil },
		Check: w.Refused, Every: refusalPoll,
	}
	e = patience.Await(ctx, c, patience.Wait{
		Detail: loss.Err.Detail, Waited: loss.Waited, Passed: loss.Passed,
		Run: func(ctx context.Context) *mtm.Error { return patience.Checking(ctx, await, end) },
	})
	return seen, e
}

// refusalPoll is how often a wait asks whether the node still serves.
const refusalPoll = 100 * time.Millisecond

func (w *Waits) enter(pid int32, one wait) (leave func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.open == nil {
		w.open = map[int32]wait{}
	}
	w.open[pid] = one
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.open, pid)
	}
}

// List gives the winners that are waited for, by PostgreSQL process.
func (w *Waits) List() map[int32]mtm.Winner {
	w.mu.Lock()
	defer w.mu.Unlock()
	list := make(map[int32]mtm.Winner, len(w.open))
	for pid, one := range w.open {
		list[pid] = one.winner
	}
	return list
}

// End fails the wait of process pid with cause, and reports whether there is one.
func (w *Waits) End(pid int32, cause *mtm.Error) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	one, found := w.open[pid]
	if found {
		one.end(cause)
	}
	return found
}
