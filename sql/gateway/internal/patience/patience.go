// Package patience bounds a wait that PostgreSQL knows nothing of, as the session's settings would bound a wait for a lock.
package patience

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/plan"
)

// Wait is such a wait.
type Wait struct {
	Run    func(context.Context) *mtm.Error
	Check  func() *mtm.Error // is called again and again, and an error ends the wait; may be nil
	Detail string            // of a timeout's error

	Waited, Passed time.Duration // already: for this lock, and since the statement began
}

// A wait that lasts spends its time in a statement, where pg_cancel_backend() reaches it and the timeouts of idle sessions do not.
const (
	quiet      = 100 * time.Millisecond // before the first
	longestNap = 50 * time.Millisecond  // of one; and no more than a tenth of the wait so far
	between    = 2 * time.Millisecond   // two, at most
)

var nap = plan.Declare("nap", "SELECT pg_catalog.pg_sleep($1::pg_catalog.float8)")

var timeouts = plan.Once("SELECT pg_catalog.string_agg((EXTRACT(epoch FROM pg_catalog.current_setting(name)::pg_catalog.interval) OPERATOR(pg_catalog.*) 1000)" +
	"::pg_catalog.int8::pg_catalog.text, ' ') FROM pg_catalog.unnest(" +
	"'{idle_session_timeout,idle_in_transaction_session_timeout,lock_timeout,statement_timeout}'::pg_catalog.text[]) name")

// Await runs w in the session c. It also ends as plan.Conn.Await does.
func Await(ctx context.Context, c plan.Conn, w Wait) *mtm.Error {
	answer, e := c.Ask(timeouts)
	if e != nil {
		return plan.Bare(e)
	}
	var idle, idleInBlock, lock, statement time.Duration // in milliseconds
	if _, err := fmt.Sscan(answer, &idle, &idleInBlock, &lock, &statement); err != nil {
		return &mtm.Error{Code: "XX000", Msg: fmt.Sprintf("could not read the session's timeouts from %q", answer), Err: err}
	}
	if c.State().Began {
		idle = idleInBlock
	}
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	if lock > 0 {
		defer time.AfterFunc(lock*time.Millisecond-w.Waited, func() { end(plan.Timeout("lock", w.Detail)) }).Stop()
	}
	if statement > 0 {
		defer time.AfterFunc(statement*time.Millisecond-w.Passed, func() { end(plan.Timeout("statement", w.Detail)) }).Stop()
	}
	began, first := time.Now(), min(quiet, cmp.Or(idle*time.Millisecond/2, quiet))
	return c.Await(ctx, plan.Wait{
		Run: w.Run, Every: between,
		Check: func() *mtm.Error {
			waited := time.Since(began)
			if waited < first {
				return nil
			}
			if _, e := c.Ask(nap.With(fmt.Sprint(min(waited/10, longestNap).Seconds()))); e != nil || w.Check == nil {
				return plan.Bare(e)
			}
			return w.Check()
		},
	})
}
