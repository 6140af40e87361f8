package advisory

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
)

// This file decides, from PostgreSQL's queues, which keys the Occupier gives up.

// strangerLimit is how long a pinned key stays occupied while a process without a turn waits for it. The search for deadlocks does not see
// that wait.
const strangerLimit = time.Second

// turn is the request for a cluster-wide lock of a backend that is inside a statement, and may be in PostgreSQL's queue for that lock.
type turn struct {
	waiter
	granted bool
}

// waiter is a process, and the lock that it holds or waits for.
type waiter struct {
	mtm.AdvisoryLock
	pid int32
}

// localLock is an advisory lock's row in pg_locks.
type localLock struct {
	waiter
	granted bool
	began   int64 // tells one wait of the process from the next
	applier bool  // the process waits, and applies a remote transaction
}

// view is what a look shows of one backend.
type view struct {
	held   []mtm.AdvisoryLock
	needed map[mtm.AdvisoryKey]bool // the keys for which appliers wait
	// awaits is the lock for which the backend waits, or nil. waited says since when.
	awaits *mtm.AdvisoryLock
	waited time.Duration
	// pinned has the denied locks for which that lock is occupied and pinned.
	pinned lockSet
	// early is true if a run that is ahead in PostgreSQL's queue has yet to ask the cluster.
	early bool
	// delays is for how long an applier has queued behind the backend's request, or 0.
	delays time.Duration
}

// expect records that the backend pid has asked the cluster for lock, until forget.
func (o *Occupier) expect(pid int32, lock mtm.AdvisoryLock) *turn {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.turns == nil {
		o.turns = map[*turn]bool{}
	}
	t := &turn{waiter: waiter{lock, pid}}
	o.turns[t] = true
	return t
}

// grant frees the key that the cluster has granted.
func (o *Occupier) grant(t *turn) {
	o.mu.Lock()
	t.granted = true
	occupied := o.held.blocks(t.AdvisoryLock)
	o.mu.Unlock()
	if occupied {
		_, _ = o.look(t.pid) // it releases the key even if pg_locks cannot be read
	}
}

func (o *Occupier) forget(t *turn) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.turns, t)
}

func (o *Occupier) turnOf(w waiter) *turn {
	for t := range o.turns {
		if t.waiter == w {
			return t
		}
	}
	return nil
}

// look reads the locks of the backend pid, and gives up the occupied keys that must be free. A later look takes them again.
func (o *Occupier) look(pid int32) (view, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	runs := map[int32]bool{pid: true}
	for _, users := range o.users {
		for run := range users {
			runs[run.pid] = true
		}
	}
	locks, err := o.read(slices.Collect(maps.Keys(runs)))
	held, queues, seen := map[int32][]mtm.AdvisoryLock{}, map[mtm.AdvisoryKey][]localLock{}, map[localLock]time.Time{}
	for _, l := range locks {
		if l.granted {
			held[l.pid] = append(held[l.pid], l.AdvisoryLock)
		} else if queues[l.AdvisoryKey], seen[l] = append(queues[l.AdvisoryKey], l), o.seen[l]; seen[l].IsZero() {
			seen[l] = time.Now()
		}
	}
	o.seen, o.yielded = seen, lockSet{}
	for lock := range o.users {
		o.yield(lock, queues[lock.AdvisoryKey], held)
	}
	o.reconcile()
	v := view{held: held[pid], needed: map[mtm.AdvisoryKey]bool{}}
	for key, queue := range queues {
		v.needed[key] = slices.ContainsFunc(queue, func(l localLock) bool { return l.applier })
		if at := slices.IndexFunc(queue, func(l localLock) bool { return l.pid == pid }); at >= 0 {
			v.awaits, v.waited, v.pinned = &queue[at].AdvisoryLock, time.Since(seen[queue[at]]), o.pinsAgainst(queue[at].AdvisoryLock)
			v.early = slices.ContainsFunc(queue[:at], func(l localLock) bool { return runs[l.pid] && o.isStranger(l, 0) && !o.isStranger(l, strangerLimit) })
			for _, l := range queue[at+1:] {
				if l.applier && l.Mode.Conflicts(v.awaits.Mode) {
					v.delays = max(v.delays, time.Since(seen[l]))
				}
			}
		}
	}
	return v, err
}

// isStranger reports whether l has waited for the given time without a turn.
func (o *Occupier) isStranger(l localLock, after time.Duration) bool {
	return o.turnOf(l.waiter) == nil && time.Since(o.seen[l]) >= after
}

func (o *Occupier) isPinned(lock mtm.AdvisoryLock) bool {
	for run := range o.users[lock] {
		if run.pins {
			return true
		}
	}
	return false
}

// pinsAgainst returns the denied locks whose pinned occupation blocks lock.
func (o *Occupier) pinsAgainst(lock mtm.AdvisoryLock) lockSet {
	denied := lockSet{}
	for _, occupied := range conflicting(lock) {
		if o.isPinned(occupied) && o.held[occupied] {
			denied[opposite(occupied)] = true
		}
	}
	return denied
}

// yield gives up the occupied lock if a process in its queue needs that. A run that does not wait in place must be undone before its session
// waits in the cluster, and an applier that could not pass the lock needs it to commit for the key's holder. yield tells the runs that may so
// get the lock without the cluster's grant.
func (o *Occupier) yield(lock mtm.AdvisoryLock, queue []localLock, held map[int32][]mtm.AdvisoryLock) {
	queue = slices.DeleteFunc(slices.Clone(queue), func(l localLock) bool { return !lock.Mode.Conflicts(l.Mode) })
	pinned := o.isPinned(lock)
	o.yielded[lock] = slices.ContainsFunc(queue, func(l localLock) bool { return !pinned || l.applier || o.isStranger(l, strangerLimit) })
	if o.wanted(lock) || pinned && !o.held[lock] {
		return
	}
	for i, l := range queue {
		if t := o.turnOf(l.waiter); t != nil && t.granted || pinned && i > 0 {
			continue
		}
		for run := range o.users[lock] {
			if run.pid == l.pid && run.awaited == nil {
				run.awaited = &place{l.AdvisoryLock, held[l.pid]}
			}
		}
	}
}

const localLocksSQL = `SELECT classid, objid, objsubid, mode, pid, granted, coalesce(extract(epoch FROM waitstart) * 1000000, 0)::int8,
	NOT granted AND EXISTS (SELECT FROM pg_stat_get_activity(l.pid) WHERE application_name = 'mtm_apply')
	FROM pg_locks l WHERE locktype = 'advisory' AND (pid = ANY ($1) OR NOT granted) AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
	ORDER BY waitstart`

// read returns the locks of the given processes, and all waits in the order of their beginning.
func (o *Occupier) read(pids []int32) (locks []localLock, err error) {
	err = o.use(func(ctx context.Context, conn *pgx.Conn) error {
		rows, _ := conn.Query(ctx, localLocksSQL, pids)
		locks, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (l localLock, err error) {
			var mode string
			if err := row.Scan(&l.ClassID, &l.ObjID, &l.ObjSubID, &mode, &l.pid, &l.granted, &l.began, &l.applier); err != nil {
				return l, err
			}
			return l, l.Mode.UnmarshalText([]byte(mode))
		})
		return err
	})
	return locks, err
}
