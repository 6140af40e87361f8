// Package winner lets a statement that has lost a conflict against a long-running transaction (the "winner") wait for that transaction to end
// before the statement is retried.
package winner

import (
	"context"
	"sync"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/patience"
	"mtm/sql/gateway/internal/plan"
)

// Waits tracks the sessions that wait for the transaction that they lost a conflict against, before they retry.
type Waits struct {
	// Await waits until the long-running transaction that a statement has lost a conflict against has ended.
	Await func(context.Context, mtm.Winner) error
	// Refused returns why the node serves no clients at present, or nil if it does. An error ends a session's wait.
	Refused func() *mtm.Error

	mu   sync.Mutex
	open map[int32]wait // the waits in progress, by PostgreSQL process ID
}

type wait struct {
	winner mtm.Winner
	end    context.CancelCauseFunc
}

// Loss describes a statement that has failed in a lock conflict with a long-running transaction, and will wait for that one to end before a retry.
type Loss struct {
	Err *mtm.Error // the statement's error; its field Winner must name the transaction that won the lock conflict
	// Waited is the time already spent waiting for the transaction that won the conflict, and counts against lock_timeout. Passed is the time since
	// the statement began, and counts against statement_timeout.
	Waited, Passed time.Duration
}

// Wait makes the session of process pid wait for the winner of loss, as PostgreSQL would wait for the winner's lock. seen reports whether the
// winner is known to have ended.
func (w *Waits) Wait(ctx context.Context, c plan.Conn, pid int32, loss Loss) (seen bool, e *mtm.Error) {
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

// refusalPoll is how often a waiting session checks whether the node still serves clients.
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

// List returns the transaction that each waiting session waits for, by the session's PostgreSQL process ID.
func (w *Waits) List() map[int32]mtm.Winner {
	w.mu.Lock()
	defer w.mu.Unlock()
	list := make(map[int32]mtm.Winner, len(w.open))
	for pid, one := range w.open {
		list[pid] = one.winner
	}
	return list
}

// End fails the statement of process pid with cause, if it has lost a conflict and is waiting for the winning transaction to end before a retry. It
// reports whether the statement was waiting.
func (w *Waits) End(pid int32, cause *mtm.Error) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	one, found := w.open[pid]
	if found {
		one.end(cause)
	}
	return found
}
