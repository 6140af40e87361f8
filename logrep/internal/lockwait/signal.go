package lockwait

import (
	"context"

	"mtm/logrep/internal/postgres"
)

var (
	askCancel    = &question{"cancel", "SELECT pg_cancel_backend($1::int4) WHERE $2::int4 = 0 OR $1::int4 = ANY (pg_blocking_pids($2::int4))", []string{"0", "1"}}
	askTerminate = &question{"terminate", "SELECT pg_terminate_backend($1::int4) WHERE $2::int4 = 0 OR $1::int4 = ANY (pg_blocking_pids($2::int4))", []string{"0", "1"}}
)

// Cancel cancels the running statement of backend pid.
func (s Session) Cancel(ctx context.Context, pid uint32) error {
	_, err := s.ask(ctx, askCancel, postgres.Decimal(pid), "0")
	return err
}

// Terminate ends the session of backend pid.
func (s Session) Terminate(ctx context.Context, pid uint32) error {
	_, err := s.ask(ctx, askTerminate, postgres.Decimal(pid), "0")
	return err
}

// CancelBlocker cancels the statement of w's blocker, if it still blocks the waiter. Its transaction may have ended since w was read.
func (s Session) CancelBlocker(ctx context.Context, w Wait) error {
	_, err := s.ask(ctx, askCancel, postgres.Decimal(w.Blocker), postgres.Decimal(w.PID))
	return err
}

// TerminateBlocker terminates the session of w's blocker, if it still blocks the waiter.
func (s Session) TerminateBlocker(ctx context.Context, w Wait) error {
	_, err := s.ask(ctx, askTerminate, postgres.Decimal(w.Blocker), postgres.Decimal(w.PID))
	return err
}
