// Package patience applies a session's lock_timeout and statement_timeout to a wait in the gateway, as PostgreSQL would apply them to a lock
// wait.
package patience

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
)

// Wait describes a wait that happens in the gateway instead of in PostgreSQL, such as for a cluster-wide lock.
type Wait struct {
	Run    func(context.Context) *mtm.Error
	Detail string // the DETAIL of the error if the wait times out

	// Waited is the time already spent waiting for this lock, and counts against lock_timeout. Passed is the time since the statement began, and
	// counts against statement_timeout.
	Waited, Passed time.Duration
	Untimed        bool // neither timeout applies
}

// blockAfter is how long a session may wait in the gateway, such as for a cluster-wide lock, before its backend is made to wait too, on an advisory
// lock that the gateway holds. Then pg_cancel_backend() can end the wait, and the timeouts of idle sessions do not apply.
const blockAfter = 20 * time.Millisecond

var timeouts = plan.Once("SELECT pg_catalog.string_agg((EXTRACT(epoch FROM pg_catalog.current_setting(name)::pg_catalog.interval) OPERATOR(pg_catalog.*) 1000)" +
	"::pg_catalog.int8::pg_catalog.text, ' ') FROM pg_catalog.unnest(" +
	"'{idle_session_timeout,idle_in_transaction_session_timeout,lock_timeout,statement_timeout}'::pg_catalog.text[]) name")

// Await runs w.Run under the lock_timeout and statement_timeout of the session c. As in plan.Conn.Await, a cancel request, an abort or the end
// of the session also ends the wait.
func Await(ctx context.Context, c plan.Conn, w Wait) *mtm.Error {
	answer, e := c.Ask(timeouts)
	if e != nil {
		return plan.Bare(e)
	}
	// The session's timeouts are scanned as plain numbers of milliseconds, and must be multiplied by time.Millisecond before use.
	var idle, idleInBlock, lock, statement time.Duration
	if _, err := fmt.Sscan(answer, &idle, &idleInBlock, &lock, &statement); err != nil {
		return &mtm.Error{Code: "XX000", Msg: fmt.Sprintf("could not read the session's timeouts from %q", answer), Err: err}
	}
	if c.State().Began {
		idle = idleInBlock
	}
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	if lock > 0 && !w.Untimed {
		defer time.AfterFunc(lock*time.Millisecond-w.Waited, func() { end(plan.Timeout("lock", w.Detail)) }).Stop()
	}
	if statement > 0 && !w.Untimed {
		defer time.AfterFunc(statement*time.Millisecond-w.Passed, func() { end(plan.Timeout("statement", w.Detail)) }).Stop()
	}
	lasts, over := context.WithCancel(ctx)
	defer over()
	check := func() *mtm.Error { return c.Block(lasts) }
	if w.Untimed && lock+statement > 0 { // PostgreSQL would apply them to a backend that waits
		check = func() *mtm.Error {
			if idle == 0 {
				return nil
			}
			_, e := c.Ask(timeouts) // that resets the timer of idle sessions
			return plan.Bare(e)
		}
	}
	return c.Await(ctx, plan.Wait{
		Run: func(ctx context.Context) *mtm.Error {
			defer over()
			return w.Run(ctx)
		},
		Every: min(blockAfter, cmp.Or(idle*time.Millisecond/2, blockAfter)),
		Check: check,
	})
}

// Checking runs w.Run, and meanwhile calls w.Check at intervals of w.Every. It passes an error of w.Check to stop, which must cancel ctx.
func Checking(ctx context.Context, w plan.Wait, stop context.CancelCauseFunc) *mtm.Error {
	if w.Every <= 0 {
		return w.Run(ctx)
	}
	done := make(chan *mtm.Error, 1)
	go func() { done <- w.Run(ctx) }()
	for tick := time.Tick(w.Every); ; {
		select {
		case e := <-done:
			return e
		case <-tick:
			if len(done) > 0 {
				continue
			}
			if e := w.Check(); e != nil {
				stop(e)
			}
		}
	}
}
