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
	Detail string // of a timeout's error

	Waited, Passed time.Duration // already: for this lock, and since the statement began
}

// quiet is after how long a wait moves into PostgreSQL, where pg_cancel_backend() reaches it and the timeouts of idle sessions do not.
const quiet = 20 * time.Millisecond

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
	lasts, over := context.WithCancel(ctx)
	defer over()
	return c.Await(ctx, plan.Wait{
		Run: func(ctx context.Context) *mtm.Error {
			defer over()
			return w.Run(ctx)
		},
		Every: min(quiet, cmp.Or(idle*time.Millisecond/2, quiet)),
		Check: func() *mtm.Error { return c.Block(lasts) },
	})
}

// Checking runs w, and its Check meanwhile. An error of that goes to stop, which is to end ctx.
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
