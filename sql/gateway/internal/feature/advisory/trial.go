package advisory

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/patience"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// After each run of a trial, the session claims the locks that its backend holds, and the client gets the result only if all are granted.
// Otherwise the run is undone, and the next finds the denied keys occupied. PostgreSQL itself then shows which form of the call the code has
// used: one that tries returns false, and one that waits appears in pg_locks, whereupon the session waits for that key in the cluster.
// That run is undone too, unless it waits in place (inplace.go).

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
	// inPlace is true if the statement's runs wait in place. handles is true if they must do so once the session turns out to have a
	// lock_timeout, which an exception handler may catch.
	inPlace, handles bool
	foresees         bool // the keys that other nodes hold are occupied before the first run, and as they are taken during a run
	// before has the session-level locks from before the statement. It is nil if they are not known, or the statement does not change them.
	before counts
	began  time.Time
	ran    time.Time // when the current or last run began
	stuck  time.Time // when the statement last waited, or was denied a new lock

	granted  lockSet            // the locks that were claimed for the statement, and are not yet the session's
	busy     lockSet            // the denied locks, which are occupied for the next run
	denied   []mtm.AdvisoryLock // those that the last run took
	passed   lockSet            // the lock for which the statement last waited in the cluster, and those that it took before that one
	surveyed bool               // the other nodes' locks were listed for the statement
	run      *occupation        // of the current or last run, or nil
	wait     *wait              // of the current run, or nil
	waited   *place             // where the current or last run last waited in place, or nil
	stop     func()             // ends the watching of the current run, or is nil

	// ungranted is the result of Feature.Ungranted, or nil for the present.
	ungranted atomic.Pointer[time.Time]
}

// planTrial makes the statement of p a trial, if its response can be withheld. Otherwise its locks are checked at its commit, and afterwards.
func (a *Feature) planTrial(p *plan.Plan) {
	if !p.State.Node.ClusterLocks {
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
		t.once, t.inPlace, t.called, t.busy = true, true, true, lockSet{}
		if t.foresees = facts.All()&plan.TakesLock != 0; !t.foresees {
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
	t.inPlace, t.handles = t.once || facts.Session&graph.EndsWaits != 0, facts.May(statement.Undoes)
	if t.foresees = mustForesee(p, facts, t.once); t.foresees {
		p.Before = append(p.Before, plan.Step{Job: t.foresee})
	}
}

// mustForesee reports whether even the first run of a statement must find the keys of other nodes taken. Listing those costs milliseconds,
// so unreadable code that shows no sign of an advisory lock goes without.
func mustForesee(p *plan.Plan, facts graph.Facts, once bool) bool {
	switch all := facts.All(); {
	case all&plan.TakesLock == 0:
		return false
	case once, all&statement.SessionLock != 0 && all&(statement.Unlocks|statement.UnlocksAll) != 0: // a released lock cannot be claimed after the run
		return true
	}
	// An undone run would leave its lastval() to the rest of the block, if the next run does not get the lock, and so draws nothing.
	return facts.Session&graph.TriesLock != 0 && p.State.Block.Ran() && p.MayDraw()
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
	if at := t.ungranted.Load(); at != nil {
		return *at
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
		t.ran = time.Now()
		t.ungranted.Store(nil)
		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan struct{})
		t.stop = func() { cancel(); <-done }
		go func() { defer close(done); t.watch(ctx) }()
	}
}

// watch looks after a run until ctx ends. It claims the locks of a slow run early, and cancels the run if one is denied, so that the run
// neither works on under that lock nor blocks the commits of its holder.
func (t *trial) watch(ctx context.Context) {
	a, began, pause := t.a, time.Now(), firstLook
	nextSurvey := began.Add(lastLook)
	if t.run != nil || t.passed != nil {
		pause = quickLook
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		looked := time.Now()
		v, err := a.Occupier.look(a.PID)
		pause = max(min(2*pause, lastLook), 10*time.Since(looked)) // pg_locks is slow if there are many locks
		if err != nil {
			continue
		}
		if t.follow(v); time.Since(began) < firstLook {
			continue
		}
		if len(t.denied) == 0 && t.claimEarly(v.held) && slices.ContainsFunc(v.held, func(lock mtm.AdvisoryLock) bool { return v.needed[lock.AdvisoryKey] }) {
			t.ungranted.Store(&looked) // an applier waits for a key that is the session's
		} else {
			t.ungranted.Store(nil)
		}
		if t.makeWay(v); len(t.denied) > 0 {
			a.Owner.Preempt(t.errDenied())
		} else if time.Since(began) > lastLook {
			t.vacateFreed()
		}
		if now := time.Now(); t.foresees && len(t.denied) == 0 && now.After(nextSurvey) {
			t.foreseeMore(ctx)
			nextSurvey = now.Add(max(lastLook, 20*time.Since(now)))
		}
	}
}

// makeWay denies the lock for which the run waits, if an applier has queued behind it. The holder ahead of the run may be committing, and so be
// waiting for that applier's like on another node. The statement then waits in the cluster. One that would fail instead first gets some time.
func (t *trial) makeWay(v view) {
	if v.delays == 0 || len(t.denied) > 0 || t.once && v.delays < strangerLimit || t.granted[*v.awaits] || t.a.asking.Load() {
		return
	}
	t.denied, t.waited = []mtm.AdvisoryLock{*v.awaits}, &place{*v.awaits, v.held}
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
	if e == nil && len(denied) == 0 {
		denied = t.a.Occupier.exposed(locks, t.ran)
	}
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
	_, _ = t.a.claim(ctx, t.a.ungranted(slices.DeleteFunc(t.busy.list(), t.awaits)), free) // the others stay occupied
	t.vacate(free)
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
	t.endWait(local)
	fresh := t.a.ungranted(local)
	due := fresh
	if t.run != nil && t.run.awaited != nil && !slices.Contains(local, t.run.awaited.lock) { // the run may have taken it, and released it again
		due = t.a.ungranted(append(slices.Clone(fresh), t.run.awaited.lock))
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
	t.run, t.waited = nil, nil
	t.a.heldMu.Lock()
	unlocked := len(t.a.held) > len(local)
	t.a.heldMu.Unlock()
	if unlocked {
		t.a.note(true, false)
		t.a.releaseEnded(0)
	}
	t.ungranted.Store(new(time.Now()))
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
	t.endWait(nil)
	if e := t.restore(c); e != nil {
		return e
	}
	t.ungranted.Store(new(time.Now()))
	if t.handles && !t.inPlace {
		timeout, e := c.Ask(lockTimeout)
		if t.handles, t.inPlace = false, timeout != "0"; e != nil {
			return plan.Bare(e)
		}
	}
	denied := setOf(t.denied)
	if at := t.stoppedAt(denied); at != nil {
		if e := t.await(ctx, c, *at); e != nil || t.granted[at.lock] {
			return e
		}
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
	if t.inPlace { // appliers pass a key only if it is occupied in its holder's mode
		more, e := t.survey(ctx, c)
		if maps.Copy(t.busy, setOf(more)); e != nil {
			return e
		}
	}
	t.occupy()
	return nil
}

// stoppedAt returns the wait of the last run at which it took the first of the denied locks, or nil. The order in which a run took its locks
// is known only up to a wait. To keep a lock that comes after a denied one could cause a deadlock.
func (t *trial) stoppedAt(denied lockSet) *place {
	places := []*place{t.waited}
	if t.waited = nil; t.run != nil {
		places = append(places, t.run.awaited)
	}
	for _, at := range places {
		if at != nil && denied[at.lock] && !slices.ContainsFunc(at.earlier, func(lock mtm.AdvisoryLock) bool { return denied[lock] }) {
			return at
		}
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

// await waits for a lock in the cluster. As on one server, the statement meanwhile holds only the locks that it took earlier. A statement
// that waits in place does so only briefly, to let PostgreSQL's queue run empty, and may not get the lock.
func (t *trial) await(ctx context.Context, c plan.Conn, at place) *mtm.Error {
	t.run, t.denied, t.busy, t.passed = nil, nil, lockSet{}, setOf(at.earlier)
	t.keepOnly(t.passed)
	t.passed[at.lock] = true
	key := mtm.LockKey{Advisory: at.lock.AdvisoryKey}
	acquire := func(ctx context.Context) *mtm.Error {
		_, e := t.a.Locks.Acquire(ctx, t.a.PID, key, at.lock.Mode, false)
		if e == nil {
			t.granted[at.lock] = true
		}
		return e
	}
	if !t.inPlace {
		return patience.Await(ctx, c, patience.Wait{Detail: "It waited for " + key.String() + " in the cluster.", Passed: time.Since(t.began), Run: acquire})
	}
	return c.Await(ctx, plan.Wait{Run: func(ctx context.Context) *mtm.Error {
		brief, cancel := context.WithTimeout(ctx, briefWait)
		defer cancel()
		if e := acquire(brief); brief.Err() == nil || ctx.Err() != nil {
			return e
		}
		return nil
	}})
}

// Abandon implements plan.Trial. As on one server, a statement that fails by itself keeps its session-level locks, if the cluster grants them.
func (t *trial) Abandon(ctx context.Context, c plan.Conn) (e *mtm.Error) {
	t.endRun()
	if t.endWait(nil); len(t.denied) > 0 {
		e = t.restore(c)
	}
	if t.levels != levelTransaction && (len(t.denied) == 0 || e != nil) {
		e = cmp.Or(e, t.a.settle(ctx, c))
	}
	t.end(nil)
	return e
}
