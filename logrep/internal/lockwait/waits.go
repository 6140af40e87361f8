package lockwait

import (
	"context"

	"mtm/internal/pg/pgpool"

	"mtm/internal/mtm"
	"mtm/logrep/internal/postgres"
)

// Wait is process PID's wait for the process Blocker or, if that is 0, for the prepared transaction GID.
type Wait struct {
	PID, Blocker   uint32
	State, Backend string // Blocker's state and backend_type, as in pg_stat_activity
	App            string // Blocker's application_name, if it is a session of this program

	GID string
	// wanted is the lock mode that the waiting process requests, and held the mode that the blocking prepared transaction has. Either is 0 if it is
	// not one of the eight modes of LOCK TABLE, as with the SIReadLock of a serializable transaction.
	wanted, held mtm.LockMode
}

// Conflicts reports whether the lock that GID holds conflicts with the one that PID wants. Not every holder of a lock on the same object does.
func (w Wait) Conflicts() bool {
	if !w.held.Valid() { // the held lock has no table lock mode, so it is a predicate lock (SIReadLock)
		return !w.wanted.Valid() || w.wanted == mtm.LockAccessExclusive
	}
	return w.wanted.Conflicts(w.held)
}

// Waits lists the sessions and prepared transactions for which the processes pids wait.
func (s Session) Waits(ctx context.Context, pids ...uint32) ([]Wait, error) {
	rows, err := s.ask(ctx, askBlockers, postgres.Decimals(pids))
	waits := make([]Wait, len(rows))
	for i, row := range rows {
		w := Wait{PID: uint32(number(row[0])), Blocker: uint32(number(row[1])), State: string(row[2]), Backend: string(row[3]), GID: string(row[5])}
		if pgpool.IsOwn(w.Blocker) {
			w.App = string(row[4])
		}
		w.wanted, _ = mtm.ParseLockMode(string(row[6]))
		w.held, _ = mtm.ParseLockMode(string(row[7]))
		waits[i] = w
	}
	return waits, err
}

var askBlockers = &question{"blockers", blockersSQL, []string{"{}"}}

// blockersSQL lists the blockers of the processes $1. A prepared transaction's locks have no pid, so they are matched by virtual transaction:
// each of them, a subtransaction's too, has that of the lock on the prepared transaction's own xid. Locks on a page or on the extension of a
// relation are held for an instant, and do not count. Nor does the bounded wait of a worker that calls itself mtm_patient (heads.sql).
const blockersSQL = `
WITH waiting AS MATERIALIZED (
  SELECT pid FROM unnest($1::int4[]) p, pg_stat_get_activity(p) WHERE wait_event_type = 'Lock' AND wait_event NOT IN ('extend', 'page')
    AND application_name <> 'mtm_patient'
), blocking AS MATERIALIZED (
  SELECT DISTINCT pid, unnest(pg_blocking_pids(pid)) AS blocker FROM waiting
), locks AS MATERIALIZED (
  SELECT * FROM pg_locks WHERE EXISTS (SELECT FROM blocking WHERE blocker = 0)
)
SELECT b.pid, b.blocker, coalesce(a.state, ''), coalesce(a.backend_type, ''), coalesce(a.application_name, ''), '', '', ''
FROM blocking b LEFT JOIN pg_stat_get_activity(b.blocker) a ON true
WHERE b.blocker <> 0
UNION ALL
SELECT b.pid, 0, '', '', '', p.gid, w.mode, h.mode
FROM blocking b
JOIN locks w ON w.pid = b.pid AND NOT w.granted
JOIN locks h ON h.pid IS NULL AND h.granted AND h.locktype = w.locktype
  AND (h.database, h.relation, h.page, h.tuple, h.virtualxid, h.transactionid, h.classid, h.objid, h.objsubid)
    IS NOT DISTINCT FROM
    (w.database, w.relation, w.page, w.tuple, w.virtualxid, w.transactionid, w.classid, w.objid, w.objsubid)
JOIN locks x ON x.pid IS NULL AND x.locktype = 'transactionid' AND x.virtualtransaction = h.virtualtransaction
JOIN pg_prepared_xacts p ON p.transaction = x.transactionid
WHERE b.blocker = 0`

// Standing says whether a process blocks others, and whether it is blocked itself.
type Standing struct {
	PID     uint32
	Blocks  bool // another process waits for one of this process's locks
	Blocked bool // this process has waited for a lock for over a second
}

// Standings reports, for each of the backends pids, whether it blocks another process, and whether it has itself waited for a lock for over a second.
func (s Session) Standings(ctx context.Context, pids ...uint32) ([]Standing, error) {
	rows, err := s.ask(ctx, askStanding, postgres.Decimals(pids))
	all := make([]Standing, len(rows))
	for i, row := range rows {
		all[i] = Standing{PID: uint32(number(row[0])), Blocks: is(row[1]), Blocked: is(row[2])}
	}
	return all, err
}

var askStanding = &question{"standing", standingSQL, []string{"{}"}}

// standingSQL returns, for each process in $1, whether another process waits for it, and whether it has waited for a second itself. Locks on a
// page or on the extension of a relation are held for an instant, so they do not count. Reading pg_locks holds up the whole lock manager, so it
// is skipped while no process waits for a lock.
const standingSQL = `
WITH waits AS MATERIALIZED (
  SELECT pid, waitstart, pg_blocking_pids(pid) AS blockers FROM pg_locks WHERE NOT granted AND locktype NOT IN ('extend', 'page')
    AND EXISTS (SELECT FROM pg_stat_get_backend_idset() b WHERE pg_stat_get_backend_wait_event_type(b) = 'Lock')
)
SELECT p, EXISTS (SELECT FROM waits WHERE p = ANY (blockers)),
  EXISTS (SELECT FROM waits WHERE pid = p AND waitstart < clock_timestamp() - interval '1 s')
FROM unnest($1::int4[]) p`
