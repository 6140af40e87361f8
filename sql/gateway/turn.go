package gateway

import (
	"context"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/patience"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/session"
)

func turnsOf(commits Commits, l *login.Login) session.Turns {
	return session.Turns{PID: uint32(l.Key.PID), Mode: l.Defaults.Turns, Taker: commits.Turns}
}

// usualTurnWait is how long a session waits for the turn before it reads its timeouts. Most waits are shorter, and cost no query.
const usualTurnWait = 100 * time.Millisecond

// awaitTurn performs call. answered is false if the wait has ended for another reason. lock_timeout ends it without an error, because one server
// might not have waited at all.
func awaitTurn(ctx context.Context, c plan.Conn, call session.AwaitTurn) (answered bool, e *mtm.Error) {
	var long <-chan time.Time
	if call.MayAsk {
		long = time.After(usualTurnWait)
	}
	wait := func(ctx context.Context) *mtm.Error {
		select {
		case <-call.Answered:
			answered = true
		case <-long:
		case <-ctx.Done():
		}
		return nil
	}
	if e = c.Await(ctx, plan.Wait{Run: wait}); answered || e != nil {
		return answered, e
	}
	e = patience.Await(ctx, c, patience.Wait{Run: wait, Detail: turnDetail, Waited: usualTurnWait, Passed: usualTurnWait})
	if e != nil && e.Code == pgpool.CodeLockTimeout && e.Detail == turnDetail {
		e = nil
	}
	return answered, e
}

const turnDetail = "The statement waited for its node's turn at writing."
