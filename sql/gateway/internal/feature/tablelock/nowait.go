package tablelock

import (
	"context"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// LOCK TABLE in a function fires no event trigger, so its NOWAIT sees only this node. If a statement can reach such code, the locks that its
// backend has are reserved without waiting, as soon as the gateway can act: before nested DDL, where an exception handler sees the error, and
// at the statement's end or commit. pg_locks does not show how a lock was asked for, so code that also has a LOCK without NOWAIT waits for all.

// planNoWait adds those checks to a statement that needs them.
func (f *Feature) planNoWait(p *plan.Plan) {
	if p.Timing == statement.Stored || p.Facts().Commands&(statement.LocksNoWait|statement.LocksWaiting) != statement.LocksNoWait {
		return
	}
	if p.State.MayCommit(p.Statement) || p.Kind == statement.CopyFrom { // steps would put it into a block, or come amid the client's data
		f.nowait.Store(true)
		return
	}
	if !p.Where.Open() {
		return
	}
	p.Before = append(p.Before, plan.Step{Job: func(context.Context, plan.Conn) *mtm.Error { f.nowait.Store(true); return nil }})
	p.After = append(p.After, plan.Step{Job: func(ctx context.Context, c plan.Conn) *mtm.Error {
		_, e := c.Probe(plan.Ping) // waits for the statement's end
		if f.nowait.Store(false); e != nil {
			return e
		}
		return f.reserveAtOnce(ctx, c)
	}})
}

// reserveAtOnce reserves the tables that the backend has locked on this node only. It fails with 55P03 if one is in use on another node.
func (f *Feature) reserveAtOnce(ctx context.Context, c plan.Conn) *mtm.Error {
	if f.stale.Swap(false) {
		f.releaseEnded(true)
	}
	tables, _ := f.lateLocks(mtm.LockShareUpdateExclusive)
	return f.lockTables(ctx, c, lockPlan{tables: tables, nowait: true})
}
