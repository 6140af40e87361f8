package advisory

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/contract/standin"
	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/own"
)

// Occupier holds, in the gateway's own connection, the keys that the cluster would deny to trials of one database. Their runs then find those
// keys taken, as they would on one server. A run that gets such a key all the same is denied it. Appliers pass an occupied key, which
// therefore stays occupied until their transactions have ended (package standin).
type Occupier struct {
	Conn *own.Conn

	mu       sync.Mutex
	users    map[mtm.AdvisoryLock]map[*occupation]bool // by the lock that Conn holds, or would if it had been free
	held     lockSet                                   // the locks that Conn holds, or may hold after a failed query
	yielded  lockSet                                   // those of users that the last look gave up
	turns    map[*turn]bool
	seen     map[localLock]time.Time // when each wait in pg_locks was first seen
	draining bool                    // drain runs

	holder *pgx.Conn // the session of Conn that has held
	lost   lockSet   // the locks that ended with an earlier session, and that an applier may have passed (lost.go)
	mended time.Time // when a lock last left lost
}

// occupation is one run's use of the Occupier.
type occupation struct {
	pid int32
	// pins is true if the run waits in place, so that its keys stay occupied although a process waits for them.
	pins bool
	// awaited is the occupied key that was given up while the run waited for it, if any. The Occupier's mutex guards it until the occupation has
	// ended.
	awaited *place
}

// place is a lock for which a run has waited, with the locks that it held then.
type place struct {
	lock    mtm.AdvisoryLock
	earlier []mtm.AdvisoryLock
}

// opposite returns the weakest lock that conflicts with lock.
func opposite(lock mtm.AdvisoryLock) mtm.AdvisoryLock {
	if lock.Mode == mtm.LockShare {
		lock.Mode = mtm.LockExclusive
	} else {
		lock.Mode = mtm.LockShare
	}
	return lock
}

// conflicting returns the locks that conflict with lock.
func conflicting(lock mtm.AdvisoryLock) []mtm.AdvisoryLock {
	if lock.Mode == mtm.LockShare {
		return []mtm.AdvisoryLock{opposite(lock)}
	}
	return []mtm.AdvisoryLock{lock, opposite(lock)}
}

// occupy makes the denied locks unavailable to run, until vacate. It returns false if another process has one of the keys; a later look takes
// that key.
func (o *Occupier) occupy(run *occupation, denied lockSet, pins bool) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.users == nil {
		o.users, o.held, o.lost = map[mtm.AdvisoryLock]map[*occupation]bool{}, lockSet{}, lockSet{}
	}
	run.pins = run.pins || pins
	for lock := range denied {
		if lock = opposite(lock); o.users[lock] == nil {
			o.users[lock] = map[*occupation]bool{}
		}
		o.users[lock][run] = true
		delete(o.yielded, lock)
	}
	o.reconcile()
	return !slices.ContainsFunc(denied.list(), func(lock mtm.AdvisoryLock) bool { return !o.held[opposite(lock)] })
}

// vacate ends the occupation run for the given keys, or for all if keys is nil.
func (o *Occupier) vacate(run *occupation, keys lockSet) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for lock, users := range o.users {
		if keys != nil && !keys[opposite(lock)] {
			continue
		}
		if delete(users, run); len(users) == 0 {
			delete(o.users, lock)
		}
	}
	o.release()
}

// wanted reports whether Conn should hold lock.
func (o *Occupier) wanted(lock mtm.AdvisoryLock) bool {
	for t := range o.turns {
		if t.granted && slices.Contains(conflicting(t.AdvisoryLock), lock) {
			return false
		}
	}
	return o.users[lock] != nil && !o.yielded[lock]
}

// reconcile releases the locks that are not wanted, and takes the others.
func (o *Occupier) reconcile() {
	o.release()
	o.call(takeSQL, slices.DeleteFunc(slices.Collect(maps.Keys(o.users)), func(lock mtm.AdvisoryLock) bool { return !o.wanted(lock) }))
}

// release releases the locks that are not wanted, and leaves to drain those that an applier has passed.
func (o *Occupier) release() {
	if !o.tryRelease() && !o.draining {
		o.draining = true
		go o.drain()
	}
}

// tryRelease reports whether nothing is left for drain to do.
func (o *Occupier) tryRelease() bool {
	o.call(releaseSQL, slices.DeleteFunc(o.held.list(), o.wanted))
	err := o.mend()
	return len(slices.DeleteFunc(o.held.list(), o.wanted)) == 0 && (len(o.lost) == 0 || err != nil)
}

// drain releases locks as the appliers' transactions end. No session waits for it, because a transaction may be in doubt for long. It ends
// when PostgreSQL cannot be reached, at the latest.
func (o *Occupier) drain() {
	for n, more := 1, true; more; n++ {
		time.Sleep(mtm.Backoff(quickLook, lastLook, n))
		o.mu.Lock()
		o.draining = !o.tryRelease()
		more = o.draining
		o.mu.Unlock()
	}
}

// takeSQL and releaseSQL work on the locks that are named in $1, whose gates and signs are in $2 and $3. They return whether the connection
// then holds each. They may fail at any point, so they have a sign only together with its lock, and ask pg_locks what the connection holds before.
const (
	ownSQL   = `WITH mine AS MATERIALIZED (SELECT concat_ws(' ', classid, objid, objsubid, mode) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()) `
	namedSQL = ` FROM (SELECT n, gate, sign, l[3] = '1' AS one, l[4] = 'ShareLock' AS shared, l[1]::int8 << 32 | l[2]::int8 AS key,
			l[1]::oid::int4 AS key1, l[2]::oid::int4 AS key2, name = ANY (TABLE mine) AS own,
			concat_ws(' ', (sign >> 32) & 4294967295, sign & 4294967295, '1 ExclusiveLock') = ANY (TABLE mine) AS signed
		FROM unnest($1::text[], $2::int8[], $3::int8[]) WITH ORDINALITY u (name, gate, sign, n), string_to_array(name, ' ') l) l`
	takeSQL = ownSQL + `SELECT n, CASE WHEN signed THEN true WHEN NOT pg_try_advisory_xact_lock(gate) THEN own
		WHEN CASE WHEN own THEN true WHEN one AND shared THEN pg_try_advisory_lock_shared(key) WHEN one THEN pg_try_advisory_lock(key)
			WHEN shared THEN pg_try_advisory_lock_shared(key1, key2) ELSE pg_try_advisory_lock(key1, key2) END
		THEN pg_try_advisory_lock(sign) IS NOT NULL ELSE false END` + namedSQL
	releaseSQL = ownSQL + `SELECT n, CASE WHEN NOT own THEN false WHEN NOT pg_try_advisory_xact_lock(gate) THEN true
		WHEN CASE WHEN signed THEN pg_advisory_unlock(sign) ELSE true END
		THEN NOT CASE WHEN one AND shared THEN pg_advisory_unlock_shared(key) WHEN one THEN pg_advisory_unlock(key)
			WHEN shared THEN pg_advisory_unlock_shared(key1, key2) ELSE pg_advisory_unlock(key1, key2) END ELSE true END` + namedSQL
)

// call runs takeSQL or releaseSQL. If that fails, the locks count as held, until a later call finds out.
func (o *Occupier) call(sql string, locks []mtm.AdvisoryLock) {
	if len(locks) == 0 {
		return
	}
	_ = o.use(func(ctx context.Context, conn *pgx.Conn) error {
		maps.Copy(o.held, setOf(locks))
		return dropFalse(ctx, conn, sql, locks, o.held)
	})
}

// dropFalse runs a query of the form of takeSQL, and deletes from set the locks for which it returns false.
func dropFalse(ctx context.Context, conn *pgx.Conn, sql string, locks []mtm.AdvisoryLock, set lockSet) error {
	names, gates, signs := make([]string, len(locks)), make([]int64, len(locks)), make([]int64, len(locks))
	for i, lock := range locks {
		names[i] = nameOf(lock)
		gates[i], signs[i] = standin.Keys(lock)
	}
	var n int
	var stays bool
	rows, _ := conn.Query(ctx, sql, names, gates, signs)
	_, err := pgx.ForEachRow(rows, []any{&n, &stays}, func() error {
		if !stays {
			delete(set, locks[n-1])
		}
		return nil
	})
	return err
}
