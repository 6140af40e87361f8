package advisory

import (
	"context"
	"maps"
	"slices"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/process/retry"
	"mtm/sql/gateway/internal/plan"
)

// A run waits in place if it cannot be undone, or if its code could tell that the wait happens elsewhere. Its backend stays in PostgreSQL's
// queue for the occupied key, while the session waits for that key in the cluster. Once it is granted, the Occupier frees the key. Timeouts
// and exception handlers therefore work as on one server.

const (
	// occupyTries is how often a key is tried before a run that waits in place, while a transaction that is being applied has it.
	occupyTries = 8
	// briefWait is how long a statement waits in the gateway after a run that waited in place got the key out of turn.
	briefWait = 250 * time.Millisecond
)

var lockTimeout = plan.Declare("lock_timeout", "SELECT pg_catalog.current_setting('lock_timeout')")

// wait is the cluster's side of a wait in place.
type wait struct {
	place
	turn   *turn
	cancel context.CancelFunc
	done   chan struct{} // closed when the request has ended
	err    *mtm.Error    // may be read only then
}

// follow keeps the session's request in the cluster in step with the wait of its backend that v shows.
func (t *trial) follow(v view) {
	if w := t.wait; w != nil && (v.awaits == nil || *v.awaits != w.lock) {
		t.endWait(v.held)
	}
	switch w := t.wait; {
	case w != nil:
		select {
		case <-w.done:
			if w.err != nil { // such as a deadlock
				t.a.Owner.Fail(w.err)
				t.endWait(nil)
			}
		default:
		}
	case v.awaits == nil || v.early || t.a.asking.Load():
	case len(v.pinned) > 0, t.inPlace && v.waited > lastLook: // a local holder has claimed the key by then
		t.beginWait(v)
	}
}

func (t *trial) beginWait(v view) {
	a := t.a
	ctx, cancel := context.WithCancel(context.Background())
	w := &wait{place: place{*v.awaits, v.held}, cancel: cancel, done: make(chan struct{})}
	t.wait, t.waited = w, &w.place
	w.turn = a.Occupier.expect(a.PID, w.lock)
	if maps.Copy(t.busy, v.pinned); len(v.pinned) > 0 {
		a.Occupier.occupy(t.occupation(), v.pinned, true)
	}
	go func() {
		defer close(w.done)
		if _, w.err = a.Locks.Acquire(ctx, a.PID, mtm.LockKey{Advisory: w.lock.AdvisoryKey}, w.lock.Mode, false); w.err == nil {
			a.Occupier.grant(w.turn)
		}
	}()
}

// endWait ends the request of a backend that waits no more, and holds local. If it has got the key from a holder on this node, the cluster's
// grant is a little late.
func (t *trial) endWait(local []mtm.AdvisoryLock) {
	w := t.wait
	if w == nil {
		return
	}
	taken, lag := slices.Contains(local, w.lock), firstLook
	if t.once {
		lag = releaseLag
	}
	if taken {
		select {
		case <-w.done:
		case <-time.After(lag):
		}
	}
	w.cancel()
	<-w.done
	if w.err == nil {
		t.granted[w.lock] = true
		free := lockSet{}
		for _, occupied := range conflicting(w.lock) {
			free[opposite(occupied)] = true
		}
		t.vacate(free)
	} else if taken && len(t.denied) == 0 {
		t.denied = []mtm.AdvisoryLock{w.lock}
	}
	t.a.Occupier.forget(w.turn)
	t.wait, t.stuck = nil, time.Now()
}

// awaits reports whether the session is waiting for the key of lock in the cluster.
func (t *trial) awaits(lock mtm.AdvisoryLock) bool {
	return t.wait != nil && t.wait.lock.AdvisoryKey == lock.AdvisoryKey
}

// foresee occupies the keys that other nodes hold, before the first run.
func (t *trial) foresee(ctx context.Context, c plan.Conn) *mtm.Error {
	denied, e := t.survey(ctx, c)
	if e == nil && len(denied) > 0 {
		maps.Copy(t.busy, setOf(denied))
		t.occupy()
		t.beginRun()
	}
	return e
}

// foreseeMore occupies the keys that other nodes have taken during the run.
func (t *trial) foreseeMore(ctx context.Context) {
	if denied, e := t.elsewhere(ctx); e == nil && len(denied) > 0 {
		maps.Copy(t.busy, setOf(denied))
		t.a.Occupier.occupy(t.occupation(), t.busy, t.inPlace)
	}
}

// survey is elsewhere for a session between two runs.
func (t *trial) survey(ctx context.Context, c plan.Conn) (denied []mtm.AdvisoryLock, e *mtm.Error) {
	t.surveyed = true
	e = c.Await(ctx, plan.Wait{Run: func(ctx context.Context) (e *mtm.Error) {
		denied, e = t.elsewhere(ctx)
		return e
	}})
	return denied, e
}

// elsewhere returns the locks that the statement would be denied because of sessions on other nodes, and that are not occupied for it yet.
func (t *trial) elsewhere(ctx context.Context) ([]mtm.AdvisoryLock, *mtm.Error) {
	limited, cancel := context.WithTimeout(ctx, claimLimit)
	defer cancel()
	var held []mtm.AdvisoryLock
	var err error
	if !retry.Await(limited, lastLook, func() bool { held, err = t.a.Others.AdvisoryElsewhere(limited); return err == nil }) {
		if ctx.Err() == nil {
			t.a.Signals.Log.Warn("could not list the advisory locks of other nodes", "err", err)
		}
		return nil, mtm.Conflict("The advisory locks of other nodes could not be listed.")
	}
	wanted, free := lockSet{}, lockSet{}
	for _, lock := range held {
		if lock = opposite(lock); !t.busy[lock] && !t.granted[lock] && !t.awaits(lock) {
			wanted[lock] = true
		}
	}
	denied, e := t.a.claim(limited, t.a.ungranted(wanted.list()), free) // a lock of another database is free
	t.a.release(free.list())
	return denied, e
}

// occupation returns that of the current run.
func (t *trial) occupation() *occupation {
	if t.run == nil {
		t.run = &occupation{pid: t.a.PID}
	}
	return t.run
}

// occupy occupies the denied keys for the next run.
func (t *trial) occupy() {
	for n := 1; len(t.busy) > 0 && !t.a.Occupier.occupy(t.occupation(), t.busy, t.inPlace) && t.inPlace && n < occupyTries; n++ {
		time.Sleep(mtm.Backoff(quickLook, firstLook, n))
	}
}

// vacate ends the occupation of the denied locks in free.
func (t *trial) vacate(free lockSet) {
	maps.DeleteFunc(t.busy, func(lock mtm.AdvisoryLock, _ bool) bool { return free[lock] })
	if t.run != nil {
		t.a.Occupier.vacate(t.run, free)
	}
}
