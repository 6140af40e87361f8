package advisory

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"

	"mtm"
	"mtm/sql/gateway/internal/own"
)

// Occupier holds, in the gateway's own connection, the keys that the cluster has denied to trials of one database. Their next runs then find
// those keys taken, as they would on one server. Safety does not depend on it: a run that gets such a key all the same is denied again.
type Occupier struct {
	Conn *own.Conn

	mu    sync.Mutex
	users map[mtm.AdvisoryLock]map[*occupation]bool // by the lock that Conn holds, or would if it had been free
}

// occupation is one run's use of the Occupier.
type occupation struct {
	pid int32
	// awaited is the occupied key for which the run has waited, if any, and earlier has the locks that the run held then. The Occupier's mutex
	// guards both until the occupation has ended.
	awaited *mtm.AdvisoryLock
	earlier []mtm.AdvisoryLock
}

// localLock is an advisory lock's row in pg_locks.
type localLock struct {
	mtm.AdvisoryLock
	pid     int32
	granted bool
	applier bool // the process waits, and applies a remote transaction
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

// occupy makes the denied locks unavailable to the backend pid, until vacate. It skips a key that another process has.
func (o *Occupier) occupy(pid int32, denied lockSet) *occupation {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.users == nil {
		o.users = map[mtm.AdvisoryLock]map[*occupation]bool{}
	}
	run, locks := &occupation{pid: pid}, []mtm.AdvisoryLock(nil)
	for lock := range denied {
		if lock = opposite(lock); o.users[lock] == nil {
			o.users[lock] = map[*occupation]bool{}
		}
		o.users[lock][run], locks = true, append(locks, lock)
	}
	o.call(takeSQL, locks)
	return run
}

// vacate ends the occupation run for the given keys, or for all if keys is nil.
func (o *Occupier) vacate(run *occupation, keys lockSet) {
	o.mu.Lock()
	defer o.mu.Unlock()
	var unused []mtm.AdvisoryLock
	for lock, users := range o.users {
		if keys != nil && !keys[opposite(lock)] {
			continue
		}
		if delete(users, run); len(users) == 0 {
			unused = append(unused, lock)
			delete(o.users, lock)
		}
	}
	o.call(releaseSQL, unused)
}

const localLocksSQL = `SELECT classid, objid, objsubid, mode, pid, granted,
	NOT granted AND EXISTS (SELECT FROM pg_stat_get_activity(l.pid) WHERE application_name = 'mtm_apply')
	FROM pg_locks l WHERE locktype = 'advisory' AND (pid = ANY ($1) OR NOT granted) AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`

// look returns the locks that the backend pid holds, and the keys for which appliers wait. It gives up each occupied key for which a process
// waits: an applier needs it to commit for the key's holder, and a run that waits for it must be undone before its session waits in the cluster.
// A later look takes the key again.
func (o *Occupier) look(pid int32) (held []mtm.AdvisoryLock, needed map[mtm.AdvisoryKey]bool, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	pids := map[int32][]mtm.AdvisoryLock{pid: nil}
	for _, users := range o.users {
		for run := range users {
			pids[run.pid] = nil
		}
	}
	locks, err := o.read(slices.Collect(maps.Keys(pids)))
	for _, l := range locks {
		if l.granted {
			pids[l.pid] = append(pids[l.pid], l.AdvisoryLock)
		}
	}
	needed, awaited := map[mtm.AdvisoryKey]bool{}, lockSet{}
	for _, l := range locks {
		needed[l.AdvisoryKey] = needed[l.AdvisoryKey] || l.applier
		for _, lock := range []mtm.AdvisoryLock{l.AdvisoryLock, opposite(l.AdvisoryLock)} {
			if l.granted || o.users[lock] == nil || !lock.Mode.Conflicts(l.Mode) {
				continue
			}
			awaited[lock] = true
			for run := range o.users[lock] {
				if run.pid == l.pid && run.awaited == nil {
					run.awaited, run.earlier = &l.AdvisoryLock, pids[l.pid]
				}
			}
		}
	}
	o.call(releaseSQL, awaited.list())
	o.call(takeSQL, slices.DeleteFunc(slices.Collect(maps.Keys(o.users)), func(lock mtm.AdvisoryLock) bool { return awaited[lock] }))
	return pids[pid], needed, err
}

func (o *Occupier) read(pids []int32) (locks []localLock, err error) {
	err = o.Conn.Use(context.Background(), func(ctx context.Context, conn *pgx.Conn) error {
		rows, _ := conn.Query(ctx, localLocksSQL, pids)
		locks, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (l localLock, err error) {
			var mode string
			if err := row.Scan(&l.ClassID, &l.ObjID, &l.ObjSubID, &mode, &l.pid, &l.granted, &l.applier); err != nil {
				return l, err
			}
			return l, l.Mode.UnmarshalText([]byte(mode))
		})
		return err
	})
	return locks, err
}

// takeSQL and releaseSQL work on the locks that are named in $1. They ask pg_locks which of them the connection holds, so that it holds each
// at most once, whatever has failed before.
const (
	namedSQL = ` FROM (SELECT name, l[3] = '1' AS one, l[4] = 'ShareLock' AS shared, l[1]::int8 << 32 | l[2]::int8 AS key, l[1]::oid::int4 AS key1, l[2]::oid::int4 AS key2
		FROM unnest($1::text[]) name, string_to_array(name, ' ') l) l WHERE `
	ownSQL  = `name = ANY (SELECT concat_ws(' ', classid, objid, objsubid, mode) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())`
	takeSQL = `SELECT CASE WHEN one AND shared THEN pg_try_advisory_lock_shared(key) WHEN one THEN pg_try_advisory_lock(key)
		WHEN shared THEN pg_try_advisory_lock_shared(key1, key2) ELSE pg_try_advisory_lock(key1, key2) END` + namedSQL + "NOT " + ownSQL
	releaseSQL = `SELECT CASE WHEN one AND shared THEN pg_advisory_unlock_shared(key) WHEN one THEN pg_advisory_unlock(key)
		WHEN shared THEN pg_advisory_unlock_shared(key1, key2) ELSE pg_advisory_unlock(key1, key2) END` + namedSQL + ownSQL
)

// call runs takeSQL or releaseSQL. If that fails, it closes the connection, so that no key stays occupied.
func (o *Occupier) call(sql string, locks []mtm.AdvisoryLock) {
	if len(locks) == 0 {
		return
	}
	names := make([]string, len(locks))
	for i, lock := range locks {
		names[i] = nameOf(lock)
	}
	if o.Conn.Use(context.Background(), func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, sql, names)
		return err
	}) != nil {
		o.Conn.Close()
	}
}
