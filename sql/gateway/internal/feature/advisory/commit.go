package advisory

import (
	"context"
	"fmt"

	"mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// A transaction carries the advisory locks of its backend to the other nodes, whose appliers take them. That covers calls that the
// gateway cannot redirect (in functions, triggers and DO): of two holders whose transactions overlap, at most one commits. Locks that
// the cluster granted travel too, since the other holder may be such a hidden one.

// footprint emits the backend's advisory locks, but for those in $1, if there are any.
var footprint = plan.Declare("advisory", "SELECT pg_catalog.pg_logical_emit_message(true, '"+mtm.FootprintPrefix+"', pg_catalog.concat($token::pg_catalog.text, ' ', "+
	"pg_catalog.json_build_object('advisory', pg_catalog.json_agg(pg_catalog.json_build_object("+
	"'classid', classid::pg_catalog.int8, 'objid', objid::pg_catalog.int8, 'objsubid', objsubid, 'mode', mode))))) "+
	"FROM pg_catalog.pg_locks WHERE locktype OPERATOR(pg_catalog.=) 'advisory' AND granted AND pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() "+
	"AND pg_catalog.concat_ws(' ', classid, objid, objsubid, mode) OPERATOR(pg_catalog.<>) ALL ($1::pg_catalog.text[]) "+
	"HAVING pg_catalog.count(*) OPERATOR(pg_catalog.>) 0")

// Statement implements plan.Feature.
func (a *Feature) Statement(p *plan.Plan) {
	effects := p.State.MayDo(p.Statement.Statement)
	if effects&statement.SessionLock != 0 && p.State.Node.ClusterLocks {
		a.used.Store(true)
	}
	if effects&(statement.Unlocks|statement.UnlocksAll) != 0 {
		a.hiddenUnlock.Store(true)
	}
}

// Closing implements plan.Feature. In a client's own two-phase commit, session-level locks stay behind: the prepared transaction would keep
// them on the other nodes after the session has released them, and block the transaction that ends it.
func (a *Feature) Closing(c *plan.Closing) {
	s := c.State
	if !s.Node.ClusterLocks {
		return
	}
	triggers := s.Node.Catalog.TakesAdvisory && (!c.TwoPhase || s.Block.Ran())
	if triggers {
		c.Before = append(c.Before, plan.Immediate) // deferred triggers take their locks now
	}
	if !triggers && s.Block.Effects&plan.TakesLock == 0 && (c.TwoPhase || !s.SessionLocks && !a.holding.Load()) {
		return
	}
	var except []string
	a.heldMu.Lock()
	defer a.heldMu.Unlock()
	for lock, levels := range a.held {
		if c.TwoPhase && levels == levelSession {
			except = append(except, fmt.Sprintf("%d %d %d %s", lock.ClassID, lock.ObjID, lock.ObjSubID, lock.Mode))
		}
	}
	c.Before = append(c.Before, footprint.With(plan.Array(except)))
}

// Chore implements plan.Feature: the locks of a transaction last until its outcome.
func (a *Feature) Chore(s *plan.State, at plan.Moment) plan.Job {
	if at != plan.AfterTransaction || !a.used.Load() {
		return nil
	}
	status := byte(s.Status)
	return func(context.Context, plan.Conn) *mtm.Error { a.releaseEnded(status); return nil }
}
