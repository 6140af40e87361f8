package advisory

import (
	"context"
	"fmt"
	"slices"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// A committing transaction sends the advisory locks of its backend to the other nodes, whose apply workers take them. So of two holders whose
// transactions overlap, at most one commits. That covers the locks that no trial sees, such as those of deferred triggers. It also keeps the
// cluster-wide holder from committing while a trial has the key locally.

// nameOf returns the columns classid, objid, objsubid and mode of a lock in pg_locks, separated by blanks.
func nameOf(lock mtm.AdvisoryLock) string {
	return fmt.Sprintf("%d %d %d %s", lock.ClassID, lock.ObjID, lock.ObjSubID, lock.Mode)
}

// emitSQL returns a query that emits advisory locks as a logical message for the other nodes. from is a FROM item with the columns classid,
// objid, objsubid and mode, as in pg_locks.
func emitSQL(from string) string {
	return "SELECT pg_catalog.pg_logical_emit_message(true, '" + mtm.FootprintPrefix + "', pg_catalog.concat($token::pg_catalog.text, ' ', " +
		"pg_catalog.json_build_object('advisory', pg_catalog.json_agg(pg_catalog.json_build_object(" +
		"'classid', classid::pg_catalog.int8, 'objid', objid::pg_catalog.int8, 'objsubid', objsubid::pg_catalog.int4, 'mode', mode))))) " +
		"FROM " + from + " HAVING pg_catalog.count(*) OPERATOR(pg_catalog.>) 0"
}

var (
	// footprint writes the advisory locks that the backend holds into a logical message, so that the other nodes take them when they apply the
	// transaction. It leaves out the locks listed in $1, and emits nothing if no lock remains.
	footprint = plan.Declare("advisory", emitSQL(plan.Qualify("pg_catalog.pg_locks WHERE locktype = 'advisory' AND granted AND pid = pg_catalog.pg_backend_pid() "+
		"AND pg_catalog.concat_ws(' ', classid, objid, objsubid, mode) <> ALL ($1::pg_catalog.text[])")))
	// granted writes the advisory locks listed in $1 into a logical message for the other nodes, without reading pg_locks. That suffices for a
	// session that got all its advisory locks from the cluster's lock manager, so that the gateway knows them.
	granted = plan.Declare("advisory_granted", emitSQL("(SELECT l[1], l[2], l[3], l[4] FROM "+
		"(SELECT pg_catalog.string_to_array(pg_catalog.unnest($1::pg_catalog.text[]), ' ')) t (l)) l (classid, objid, objsubid, mode)"))
)

// Observe implements plan.Feature. It notices a call such as pg_advisory_lock() that is parsed while cluster-wide locks are turned off. If prepared,
// that statement keeps locking on this node only, even after they are turned on. The session's commits must then find its locks in pg_locks.
func (a *Feature) Observe(e plan.Event) {
	if slices.ContainsFunc(e.Stmts, func(st *statement.Statement) bool { return st.Body.Effects&plan.TakesLock != 0 }) && !a.Redirects() {
		a.unredirected.Store(true)
	}
}

// mayLockUnseen reports whether the statement may take an advisory lock by a call that the gateway cannot rewrite to mtm's cluster-wide version, such
// as one inside a function. Only pg_locks then shows the lock.
func (a *Feature) mayLockUnseen(p *plan.Plan) bool {
	if !p.Facts().May(plan.TakesLock) {
		return false
	}
	if !p.Has(statement.AsksForLocks) || p.Timing != statement.Direct || p.State.Block.DDL || p.State.Temporary || a.unredirected.Load() {
		return true
	}
	rest := p.Body
	rest.Effects, rest.Calls = 0, slices.DeleteFunc(slices.Clone(rest.Calls), func(name string) bool {
		return statement.BuiltinEffects(name)&plan.TakesLock != 0 && !p.State.Node.Catalog.Has(name)
	})
	return p.State.Node.Catalog.Of(rest).May(plan.TakesLock)
}

// Statement implements plan.Feature.
func (a *Feature) Statement(p *plan.Plan) {
	if a.mayLockUnseen(p) {
		a.hidden.Store(true)
		a.planTrial(p)
	} else if p.Kind == statement.Read && p.Has(statement.Lasting) && a.hidden.Load() && p.State.Block.Effects&plan.TakesLock != 0 {
		a.planTrial(p) // FETCH and MOVE run the query of an earlier statement
	}
	effects := p.Facts().All()
	if effects&statement.SessionLock != 0 && p.State.Node.ClusterLocks {
		a.used.Store(true)
	}
	if effects&(statement.Unlocks|statement.UnlocksAll) != 0 {
		a.hiddenUnlock.Store(true)
		if p.BeforeCall == nil && p.State.MayCommit(p.Statement) { // the flag lasts only until the procedure's first commit
			a.planTrial(p)
		}
	}
}

// Closing implements plan.Feature. It makes a committing transaction send its advisory locks to the other nodes. A client's own PREPARE TRANSACTION
// leaves out session-level locks, which the prepared transaction would keep on the other nodes after the session has released them. They would also
// block the session's COMMIT PREPARED or ROLLBACK PREPARED, which mtm replicates as a separate transaction.
func (a *Feature) Closing(c *plan.Closing) {
	s := c.State
	if !s.Node.ClusterLocks {
		return
	}
	r := c.Reach
	triggers := (r.Fired&plan.TakesLock != 0 || !r.Listed && s.Node.Catalog.Any(graph.TakesAdvisory)) && (!c.TwoPhase || s.Block.Ran())
	if triggers {
		c.Before = append(c.Before, plan.Immediate) // deferred triggers take their locks now
	}
	if !triggers && s.Block.Effects&plan.TakesLock == 0 && (c.TwoPhase || !s.SessionLocks && !a.holding.Load()) {
		return
	}
	var except, carried []string
	a.heldMu.Lock()
	defer a.heldMu.Unlock()
	for lock, levels := range a.held {
		if text := nameOf(lock); c.TwoPhase && levels == levelSession {
			except = append(except, text)
		} else {
			carried = append(carried, text)
		}
	}
	if triggers || !r.Listed || a.hidden.Load() {
		c.Before = append(c.Before, footprint.With(plan.Array(except)))
	} else if slices.Sort(carried); len(carried) > 0 {
		c.Before = append(c.Before, granted.With(plan.Array(carried)))
	}
}

// Chore implements plan.Feature. It releases a transaction's cluster-wide advisory locks once the outcome of the transaction is known, and
// checks the session-level locks that no trial has seen.
func (a *Feature) Chore(s *plan.State, at plan.Moment) plan.Job {
	if t := a.trial.Load(); at == plan.BetweenRequests && t != nil && t.stop != nil { // an earlier error kept its statement from running
		return t.Abandon
	}
	if at == plan.BetweenRequests && s.Status == plan.Idle && a.unchecked.Load() {
		return a.settle
	}
	if at != plan.AfterTransaction || !a.used.Load() {
		return nil
	}
	status := byte(s.Status)
	return func(context.Context, plan.Conn) *mtm.Error { a.releaseEnded(status); return nil }
}
