package advisory

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"mtm"
	"mtm/internal/base/retry"
	"mtm/sql/gateway/internal/patience"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// After each run of a trial, the session claims the locks that its backend holds, and the client gets the result only if all are granted.
// Otherwise the run is undone, and the next finds the denied keys occupied. PostgreSQL itself then shows which form of the call the code has
// used: one that tries returns false, and one that waits appears in pg_locks, whereupon the session waits for that key in the cluster.

const (
	// A run is watched at intervals that double up to lastLook. The first is firstLook, or quickLook if keys are occupied for it or it has just
	// waited for one.
	quickLook, firstLook, lastLook = time.Millisecond, 20 * time.Millisecond, 100 * time.Millisecond
	// stuckLimit is how long a statement is repeated while its runs take only keys that should have been occupied. Then it fails.
	stuckLimit = 5 * time.Second
	// timeoutsAfter is how long a statement is repeated before its statement_timeout is read.
	timeoutsAfter = 100 * time.Millisecond
)

// mark tells the session that PostgreSQL has come to the client's statement.
var mark = plan.Declare("advisory_run", "SELECT").Noting(func(*plan.State, string) {})

// trial implements plan.Trial for a statement that may take advisory locks by calls that are not redirected. While a run is watched, only the
// watching goroutine uses the fields that are not atomic.
type trial struct {
	a      *Feature
	levels lockLevels // the levels at which the statement may lock
	once   bool       // the statement cannot be repeated
	called bool       // plan.Plan.BeforeCall has run
	// before has the session-level locks from before the statement. It is nil if they are not known, or the statement does not change them.
	before counts
	began  time.Time
	stuck  time.Time // when the statement last waited, or was denied a new lock

	granted  lockSet            // the locks that were claimed for the statement, and are not yet the session's
	busy     lockSet            // the denied locks, which are occupied for the next run
	denied   []mtm.AdvisoryLock // those that the last run took
	passed   lockSet            // the lock for which the statement last waited in the cluster, and those that it took before that one
	surveyed bool               // the other nodes' locks were listed for the statement
	run      *occupation        // of the current or last run, or nil
	stop     func()             // ends the watching of the current run, or is nil

	// ungranted is the result of Feature.Ungranted in Unix nanoseconds, or 0 for the present.
	ungranted atomic.Int64
}

// planTrial makes the statement of p a trial, if its response can be withheld. Otherwise its locks are checked at its commit, and afterwards.
func (a *Feature) planTrial(p *plan.Plan) {
	if a.Locks == nil || !p.State.Node.ClusterLocks {
		return
	}
	a.used.Store(true)
	facts := p.State.Facts(p.Statement.Statement)
	t := &trial{a: a, levels: levelSession | levelTransaction, granted: lockSet{}, busy: lockSet{}}
	if facts.May(statement.TransactionLock) && !facts.May(statement.SessionLock) {
		t.levels = levelTransaction
	}
	withheld := p.Kind == statement.Read && !p.Has(statement.BlockOnly) || // LOCK and DECLARE run no query
		p.Kind == statement.Write ||
		(p.Kind == statement.DDL || p.Kind == statement.TempDDL) && facts.All()&plan.TakesLock != 0
	if facts.May(statement.SessionLock) && (!withheld || p.Has(statement.Holds) || facts.Fired&statement.SessionLock != 0) {
		a.unchecked.Store(true)
	}
	if !withheld {
		return
	}
	if p.TriedOnce = p.Kind != statement.Read && p.Kind != statement.Write; !p.TriedOnce { // the gateway records each run of DDL for the other nodes
		p.Restore = func(_ context.Context, c plan.Conn) *mtm.Error { return t.restore(c) }
	}
	p.AddTrial(t)
	p.BeforeCall = func(ctx context.Context, c plan.Conn) *mtm.Error {
		a.note(false, true) // the last transaction's locks have ended
		a.releaseEnded(0)
		if t.endRun(); t.called { // the call is no longer retried, so it keeps what it was granted
			t.before = nil
		}
		if t.once, t.called, t.busy = true, true, (lockSet{}); facts.All()&plan.TakesLock == 0 {
			return nil
		}
		return t.foresee(ctx, c)
	}
	switch t.once = !p.Repeats(); {
	case t.once || !facts.May(statement.SessionLock|statement.Unlocks|statement.UnlocksAll):
	case p.State.SessionLocks || a.holding.Load():
		p.Before = append(p.Before, recount.With("{}").Noting(func(_ *plan.State, answer string) { t.before = parseCounts(answer) }))
	default:
		t.before = counts{}
	}
	if all := facts.All(); all&statement.SessionLock != 0 && all&(statement.Unlocks|statement.UnlocksAll) != 0 {
		p.Before = append(p.Before, plan.Step{Job: t.foresee})
	}
}

// foresee occupies the keys that other nodes hold, before the first run. It is for a procedure that commits, and for a statement that may
// release a lock that it has taken, which then cannot be claimed after the run.
func (t *trial) foresee(ctx context.Context, c plan.Conn) *mtm.Error {
	denied, e := t.survey(ctx, c)
	if e == nil && len(denied) > 0 {
		t.busy = setOf(denied)
		t.run = t.a.Occupier.occupy(t.a.PID, t.busy)
		t.beginRun()
	}
	return e
}

// survey returns the locks that the statement would be denied because of sessions on other nodes, and that are not occupied for it yet.
func (t *trial) survey(ctx context.Context, c plan.Conn) (denied []mtm.AdvisoryLock, e *mtm.Error) {
	nodes, lists := t.a.Locks.(lister)
	if t.surveyed = true; !lists {
		return nil, nil
	}
	free := lockSet{}
	e = c.Await(ctx, plan.Wait{Run: func(ctx context.Context) (e *mtm.Error) {
		ctx, cancel := context.WithTimeout(ctx, claimLimit)
		defer cancel()
		var held []mtm.AdvisoryLock
		var err error
		if !retry.Await(ctx, lastLook, func() bool { held, err = nodes.AdvisoryElsewhere(ctx); return err == nil }) {
			t.a.Signals.Log.Warn("could not list the advisory locks of other nodes", "err", err)
			return mtm.Conflict("The advisory locks of other nodes could not be listed.")
		}
		wanted := lockSet{}
		for _, lock := range held {
			if lock = opposite(lock); !t.busy[lock] && !t.granted[lock] {
				wanted[lock] = true
			}
		}
		denied, e = t.a.claim(ctx, t.a.ungranted(wanted.list()), free) // a lock of another database is free
		return e
	}})
	t.a.release(free.list())
	return denied, e
}

// Ungranted returns the last time at which the backend may have held a lock that the cluster had not granted. It does not block.
func (a *Feature) Ungranted() time.Time {
	// A redirected call that has queued behind another session's run gets the key for a moment. If the session has other locks, an applier
	// may need one of those instead, and must not wait for as long as the call does.
	if a.asking.Load() && !a.holding.Load() {
		return time.Now()
	}
	t := a.trial.Load()
	if t == nil {
		return time.Time{}
	}
	if at := t.ungranted.Load(); at != 0 {
		return time.Unix(0, at)
	}
	return time.Now()
}

// Sure implements plan.Trial.
func (t *trial) Sure() bool { return false }

// Steps implements plan.Trial.
func (t *trial) Steps() (before, behind plan.Step) {
	t.beginRun()
	return mark, mark
}

// beginRun starts to watch the backend, unless that has begun.
func (t *trial) beginRun() {
	if t.began.IsZero() {
		t.began = time.Now()
		t.a.trial.Store(t)
	}
	if t.stop == nil {
		t.ungranted.Store(0)
		stop, done := make(chan struct{}), make(chan struct{})
		t.stop = func() { close(stop); <-done }
		go func() { defer close(done); t.watch(stop) }()
	}
}

// watch looks after a run until stop is closed. It claims the locks of a slow run early, and cancels the run if one is denied, so that the run
// neither works on under that lock nor blocks the commits of its holder.
func (t *trial) watch(stop <-chan struct{}) {
	a, began, pause := t.a, time.Now(), firstLook
	if t.run != nil || t.passed != nil {
		pause = quickLook
	}
	for {
		select {
		case <-stop:
			return
		case <-time.After(pause):
		}
		looked := time.Now()
		local, needed, err := a.Occupier.look(a.PID)
		pause = max(min(2*pause, lastLook), 10*time.Since(looked)) // pg_locks is slow if there are many locks
		if err != nil || time.Since(began) < firstLook {
			continue
		}
		if len(t.denied) == 0 && t.claimEarly(local) && slices.ContainsFunc(local, func(lock mtm.AdvisoryLock) bool { return needed[lock.AdvisoryKey] }) {
			t.ungranted.Store(looked.UnixNano()) // an applier waits for a key that is the session's
		} else {
			t.ungranted.Store(0)
		}
		if len(t.denied) > 0 {
			a.Owner.Preempt(t.errDenied())
		} else if time.Since(began) > lastLook {
			t.vacateFreed()
		}
	}
}

// claimEarly claims those of the running statement's locks that are new, and reports whether all were granted.
func (t *trial) claimEarly(local []mtm.AdvisoryLock) bool {
	ctx, cancel := context.WithTimeout(context.Background(), claimLimit)
	defer cancel()
	return t.claim(ctx, slices.DeleteFunc(t.a.ungranted(local), func(lock mtm.AdvisoryLock) bool { return t.granted[lock] }), t.once) == nil && len(t.denied) == 0
}

func (t *trial) claim(ctx context.Context, locks []mtm.AdvisoryLock, last bool) *mtm.Error {
	claim := t.a.claim
	if last {
		claim = t.a.insist
	}
	denied, e := claim(ctx, locks, t.granted)
	if e == nil {
		t.denied = denied
	}
	return e
}

// vacateFreed ends the occupation of keys that their holders have released, so that a long run does not keep them from this node's sessions.
func (t *trial) vacateFreed() {
	if t.run == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), claimLimit)
	defer cancel()
	free := lockSet{}
	_, _ = t.a.claim(ctx, t.a.ungranted(t.busy.list()), free) // the others stay occupied
	maps.DeleteFunc(t.busy, func(lock mtm.AdvisoryLock, _ bool) bool { return free[lock] })
	t.a.Occupier.vacate(t.run, free)
	t.a.release(slices.DeleteFunc(free.list(), func(lock mtm.AdvisoryLock) bool { return t.granted[lock] }))
}

// endRun ends the watching and the occupation of the current run, if there is one.
func (t *trial) endRun() {
	if t.stop != nil {
		t.stop()
		t.stop = nil
	}
	if t.run != nil {
		t.a.Occupier.vacate(t.run, nil)
	}
}

func (t *trial) errDenied() *mtm.Error {
	return mtm.Conflict(fmt.Sprintf("Another session holds or awaits %v. The statement took it inside a function, view, trigger or DO, and cannot be run again.",
		mtm.LockKey{Advisory: t.denied[0].AdvisoryKey}))
}

// Judge implements plan.Trial. It claims even the locks that were granted to an earlier run, since undoing a redirected call may have released them.
func (t *trial) Judge(ctx context.Context, c plan.Conn, run plan.Run) *mtm.Error {
	t.endRun()
	local, err := t.a.Signals.backendLocks(t.a.PID)
	if err != nil {
		return wire.AsError(err)
	}
	fresh := t.a.ungranted(local)
	due := fresh
	if t.run != nil && t.run.awaited != nil && !slices.Contains(local, *t.run.awaited) { // the run may have taken it, and released it again
		due = t.a.ungranted(append(slices.Clone(fresh), *t.run.awaited))
	}
	if len(due) > 0 && len(t.denied) == 0 {
		if e := c.Await(ctx, plan.Wait{Run: func(ctx context.Context) *mtm.Error { return t.claim(ctx, due, run == plan.Last) }}); e != nil {
			return e
		}
	}
	if run == plan.Erring && len(t.denied) == 0 && !t.surveyed { // the error has released the run's transaction-level locks, and may be due to one
		var e *mtm.Error
		if t.denied, e = t.survey(ctx, c); e != nil {
			return e
		}
	}
	switch {
	case len(t.denied) > 0 && run == plan.Last:
		return t.errDenied()
	case len(t.denied) > 0:
		return plan.ErrAgain
	case run != plan.Rehearsal:
		t.a.add(t.levels, fresh...)
		t.end(local)
	}
	return nil
}

// end releases the cluster-wide locks that the backend, which holds local, does not have after the statement.
func (t *trial) end(local []mtm.AdvisoryLock) {
	t.keepOnly(nil)
	t.run = nil
	t.a.heldMu.Lock()
	unlocked := len(t.a.held) > len(local)
	t.a.heldMu.Unlock()
	if unlocked {
		t.a.note(true, false)
		t.a.releaseEnded(0)
	}
	t.ungranted.Store(time.Now().UnixNano())
}

// keepOnly releases the locks that were claimed for the statement, except keep.
func (t *trial) keepOnly(keep lockSet) {
	t.a.release(slices.DeleteFunc(t.granted.list(), func(lock mtm.AdvisoryLock) bool { return keep[lock] }))
	maps.DeleteFunc(t.granted, func(lock mtm.AdvisoryLock, _ bool) bool { return !keep[lock] })
}

// restore undoes what the last run has done to the session-level locks. If it is not known what they were, it releases the ungranted ones.
func (t *trial) restore(c plan.Conn) *mtm.Error {
	if t.before == nil && t.levels == levelTransaction {
		return nil
	}
	local, err := t.a.Signals.backendLocks(t.a.PID)
	if err != nil {
		return wire.AsError(err)
	}
	if t.before == nil {
		local = t.a.ungranted(local)
	}
	for _, lock := range t.denied {
		if t.before[nameOf(lock)] > 0 {
			delete(t.before, nameOf(lock))
			c.Warn(warnTaken(lock))
		}
	}
	now, e := setCounts(c, t.before, local)
	t.a.note(true, false)
	t.a.releaseEnded(0)
	if e == nil && t.before != nil && !maps.Equal(now, t.before) {
		return mtm.Conflict("The statement had to be run again, but has released an advisory lock that the session held before.")
	}
	return e
}

// Prepare implements plan.Trial.
func (t *trial) Prepare(ctx context.Context, c plan.Conn) *mtm.Error {
	t.endRun()
	if e := t.restore(c); e != nil {
		return e
	}
	t.ungranted.Store(time.Now().UnixNano())
	// The order in which a run took its locks is known only up to a wait. To keep a lock that comes after a denied one could cause a deadlock.
	denied := setOf(t.denied)
	if last := t.run; last != nil && last.awaited != nil && denied[*last.awaited] && !slices.ContainsFunc(last.earlier, func(lock mtm.AdvisoryLock) bool { return denied[lock] }) {
		return t.await(ctx, c, *last.awaited, last.earlier)
	}
	if len(denied) > 0 {
		t.keepOnly(t.passed)
	}
	if len(t.denied) == 0 || slices.ContainsFunc(t.denied, func(lock mtm.AdvisoryLock) bool { return !t.busy[lock] }) {
		t.stuck = time.Now()
	} else if time.Since(t.stuck) > stuckLimit {
		return t.errDenied()
	}
	maps.Copy(t.busy, denied)
	if t.run, t.denied = nil, nil; time.Since(t.began) > timeoutsAfter {
		if e := patience.Await(ctx, c, patience.Wait{Detail: "It was run several times, because other sessions held its advisory locks.", Passed: time.Since(t.began), Run: t.pause}); e != nil {
			return e
		}
	}
	if len(t.busy) > 0 {
		t.run = t.a.Occupier.occupy(t.a.PID, t.busy)
	}
	return nil
}

// pause waits the longer, the longer the statement has been stuck.
func (t *trial) pause(ctx context.Context) *mtm.Error {
	select {
	case <-ctx.Done():
		return wire.AsError(ctx.Err())
	case <-time.After(min(time.Millisecond+time.Since(t.stuck)/10, lastLook)):
		return nil
	}
}

// await waits for lock in the cluster. As on one server, the statement meanwhile holds only the locks that it took earlier.
func (t *trial) await(ctx context.Context, c plan.Conn, lock mtm.AdvisoryLock, earlier []mtm.AdvisoryLock) *mtm.Error {
	t.run, t.denied, t.busy, t.passed = nil, nil, lockSet{}, setOf(earlier)
	t.keepOnly(t.passed)
	t.passed[lock] = true
	key := mtm.LockKey{Advisory: lock.AdvisoryKey}
	return patience.Await(ctx, c, patience.Wait{
		Detail: "It waited for " + key.String() + " in the cluster.", Passed: time.Since(t.began),
		Run: func(ctx context.Context) *mtm.Error {
			_, e := t.a.Locks.Acquire(ctx, t.a.PID, key, lock.Mode, false)
			if e == nil {
				t.granted[lock] = true
			}
			return e
		},
	})
}

// Abandon implements plan.Trial. As on one server, a statement that fails by itself keeps its session-level locks, if the cluster grants them.
func (t *trial) Abandon(ctx context.Context, c plan.Conn) (e *mtm.Error) {
	t.endRun()
	if len(t.denied) > 0 {
		e = t.restore(c)
	}
	if t.levels != levelTransaction && (len(t.denied) == 0 || e != nil) {
		e = cmp.Or(e, t.a.settle(ctx, c))
	}
	t.end(nil)
	return e
}
