package session

import (
	"context"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// locker is a feature that has each locking statement tried, and denies as many runs as its world says.
type locker struct {
	plan.Passive
	w *world
}

var (
	beforeRun = plan.Declare("before_run", "SELECT 1").Noting(func(*plan.State, string) {})
	behindRun = plan.Declare("behind_run", "SELECT 2")
)

func (l locker) Statement(p *plan.Plan) {
	if p.Query != nil && p.Query.Clauses != (statement.Clauses{}) {
		p.Trial = l
	}
}

func (locker) Steps() (before, behind plan.Step)             { return beforeRun, behindRun }
func (locker) Prepare(context.Context, plan.Conn) *mtm.Error { return nil }
func (locker) Abandon(context.Context, plan.Conn) *mtm.Error { return nil }
func (locker) Sure() bool                                    { return false }

func (l locker) Judge(_ context.Context, _ plan.Conn, run plan.Run) *mtm.Error {
	if l.w.denials > 0 && run != plan.Last {
		l.w.denials--
		return plan.ErrAgain
	}
	if run != plan.Erring {
		l.w.pg.accepted++
	}
	return nil
}
