package advisory

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
)

// To claim a lock is to ask the cluster for one that the backend has taken already, by a call that the gateway could not redirect.

const (
	// claimsAtOnce is how many requests of one session are on their way to the lock manager at a time.
	claimsAtOnce = 64
	// releaseLag is how long a lock is claimed again and again if its statement cannot be repeated. The lock may be about to be free: its
	// holder releases it in the cluster only after PostgreSQL has.
	releaseLag = time.Second
	// claimLimit bounds a claim that the client cannot cancel.
	claimLimit = 5 * time.Second
)

type lockSet map[mtm.AdvisoryLock]bool

func (s lockSet) list() []mtm.AdvisoryLock { return slices.Collect(maps.Keys(s)) }

func setOf(locks []mtm.AdvisoryLock) lockSet {
	s := make(lockSet, len(locks))
	for _, lock := range locks {
		s[lock] = true
	}
	return s
}

// ungranted returns those of locks that are not the session's in the cluster, and that a redirected call is not waiting for.
func (a *Feature) ungranted(locks []mtm.AdvisoryLock) []mtm.AdvisoryLock {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(locks), func(lock mtm.AdvisoryLock) bool {
		return a.held[lock] != 0 || a.request != nil && a.request.lock == lock
	})
}

// claim asks for locks without waiting for their holders, and adds those that it gets to granted. It returns the others.
func (a *Feature) claim(ctx context.Context, locks []mtm.AdvisoryLock, granted lockSet) (denied []mtm.AdvisoryLock, e *mtm.Error) {
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(claimsAtOnce)
	for _, lock := range locks {
		g.Go(func() error {
			got, failed := a.Locks.Acquire(ctx, a.PID, mtm.LockKey{Advisory: lock.AdvisoryKey}, lock.Mode, true)
			mu.Lock()
			defer mu.Unlock()
			if got {
				granted[lock] = true
			} else if denied = append(denied, lock); e == nil {
				e = failed
			}
			return nil
		})
	}
	_ = g.Wait() // the goroutines report through e
	return denied, e
}

// insist claims locks for up to releaseLag. It gives up sooner if an applier needs one of them, because the holder is then committing.
func (a *Feature) insist(ctx context.Context, locks []mtm.AdvisoryLock, granted lockSet) (denied []mtm.AdvisoryLock, e *mtm.Error) {
	began := time.Now()
	for n := 1; ; n++ {
		if locks, e = a.claim(ctx, locks, granted); e != nil || len(locks) == 0 || time.Since(began) > releaseLag {
			return locks, e
		}
		v, err := a.Occupier.look(a.PID)
		if err != nil || slices.ContainsFunc(locks, func(lock mtm.AdvisoryLock) bool { return v.needed[lock.AdvisoryKey] }) {
			return locks, nil
		}
		select {
		case <-ctx.Done():
			return locks, wire.AsError(ctx.Err())
		case <-time.After(mtm.Backoff(time.Millisecond, 20*time.Millisecond, n)):
		}
	}
}

// release releases claimed locks, except those that the session has been granted in another way too.
func (a *Feature) release(locks []mtm.AdvisoryLock) {
	_, after := a.Owner.Committing()
	for _, lock := range a.ungranted(locks) {
		a.Locks.Release(a.PID, mtm.LockKey{Advisory: lock.AdvisoryKey}, lock.Mode, after)
	}
}

// counts says how often a backend holds its locks at session level, by nameOf.
type counts map[string]int

var recount = plan.Declare("advisory_counts", "SELECT mtm.advisory_counts($1::pg_catalog.jsonb)")

func parseCounts(answer string) (c counts) {
	if json.Unmarshal([]byte(answer), &c) != nil {
		return nil
	}
	return c
}

// setCounts changes the counts of the backend's locks to those of wanted, and releases the locks in zero that wanted lacks. It returns the counts
// that result.
func setCounts(c plan.Conn, wanted counts, zero []mtm.AdvisoryLock) (counts, *mtm.Error) {
	all := counts{}
	for _, lock := range zero {
		all[nameOf(lock)] = 0
	}
	maps.Copy(all, wanted)
	text, _ := json.Marshal(all) // a map of integers has no error
	answer, e := c.Ask(recount.With(string(text)))
	return parseCounts(answer), plan.Bare(e)
}

func warnTaken(lock mtm.AdvisoryLock) *mtm.Error {
	return &mtm.Error{
		Code: mtm.CodeWarning, Msg: mtm.LockKey{Advisory: lock.AdvisoryKey}.String() + " was released, because the cluster has not granted it",
		Hint: "Take session-level advisory locks in a query of their own.",
	}
}

// settle claims the session-level locks that no accepted run has taken, such as those of a statement that has failed or of a deferred trigger.
// The backend must release those that are denied. In a failed block it cannot, and settle runs again when the block has ended.
func (a *Feature) settle(ctx context.Context, c plan.Conn) *mtm.Error {
	state := c.State()
	a.unchecked.Store(state.Status != plan.Idle)
	ctx, cancel := context.WithTimeout(ctx, claimLimit)
	defer cancel()
	local, err := a.Signals.backendLocks(a.PID)
	if err != nil {
		a.Signals.Log.Warn("could not read a session's advisory locks", "err", err)
		return wire.AsError(err)
	}
	granted := lockSet{}
	denied, _ := a.insist(ctx, a.ungranted(local), granted) // after an error, the locks count as denied
	a.add(levelSession|levelTransaction, granted.list()...)
	if len(denied) == 0 || state.Status == plan.Failed {
		return nil
	}
	_, e := setCounts(c, nil, denied)
	if e == nil {
		c.Warn(warnTaken(denied[0]))
	}
	return e
}
