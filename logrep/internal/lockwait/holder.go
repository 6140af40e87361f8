package lockwait

import (
	"context"
	"strconv"
	"time"

	"mtm/logrep/internal/postgres"
)

// Holder describes a session that blocks another.
type Holder struct {
	Began   int64         // the start of the session's transaction, in microseconds since 1970; without a transaction, all times are 0
	Elapsed time.Duration // how long the blocking session's transaction has been open
	Worked  time.Duration // how long the blocking transaction has been open, not counting its current wait for a lock
	Busy    time.Duration // how long the session's statement has been running, or 0 if none is

	Waits bool // the blocking session waits for a lock itself, so waiting for it is unlikely to help
	// TableLock is true if the blocked session wants a table that the blocking session holds or awaits in a lock mode that DML does not take. Such a
	// blocker, typically DDL, is favored when mtm decides which of the two to abort.
	TableLock bool
	Advisory  bool // the blocked session waits for an advisory lock
}

// Holder describes the session that blocks the wait w. lasts is false if the wait is over.
func (s Session) Holder(ctx context.Context, w Wait) (h Holder, lasts bool, err error) {
	rows, err := s.ask(ctx, askHolder, postgres.Decimal(w.Blocker), postgres.Decimal(w.PID))
	if err != nil || len(rows) == 0 {
		return h, false, err
	}
	row := rows[0]
	micros := func(i int) time.Duration { return time.Duration(max(number(row[i]), 0)) * time.Microsecond }
	return Holder{
		Began: number(row[0]), Elapsed: micros(1), Worked: micros(2), Busy: micros(3), Waits: is(row[4]), TableLock: is(row[5]), Advisory: is(row[6]),
	}, true, nil
}

// Runs reports whether session pid runs transaction xid.
func (s Session) Runs(ctx context.Context, pid, xid uint32) (bool, error) {
	rows, err := s.ask(ctx, askRuns, postgres.Decimal(pid), postgres.Decimal(xid))
	return len(rows) > 0, err
}

// Working reports whether the blocker of w is active, and so may finish by itself and need not be aborted. young means that the wait began recently.
// After a longer wait, the blocker must also be rewriting a table or building an index.
func (s Session) Working(ctx context.Context, w Wait, young bool) (bool, error) {
	rows, err := s.ask(ctx, askWorking, postgres.Decimal(w.Blocker), postgres.Decimal(w.PID), strconv.FormatBool(young))
	return err == nil && len(rows) == 1, err
}

var (
	askHolder  = &question{"holder", holderSQL, []string{"0", "0"}}
	askRuns    = &question{"runs", "SELECT FROM pg_stat_get_activity($1::int4) WHERE backend_xid = $2::xid", []string{"0", "0"}}
	askWorking = &question{"working", workingSQL, []string{"0", "0", "true"}}
)

// holderSQL describes session $1 if it still blocks session $2. Reading pg_locks is costly, so it does that only if $2 waits for a table lock, or if
// $1 waits for a lock itself and its transaction is over 50 ms old. That excludes the frequent, short conflicts on hot rows.
const holderSQL = `
SELECT (extract(epoch FROM h.xact_start) * 1000000)::int8,
  (extract(epoch FROM now() - h.xact_start) * 1000000)::int8,
  (extract(epoch FROM coalesce(CASE WHEN h.wait_event_type = 'Lock' AND h.xact_start < now() - interval '50 ms'
    THEN (SELECT min(waitstart) FROM pg_locks WHERE pid = h.pid) END, now()) - h.xact_start) * 1000000)::int8,
  CASE h.state WHEN 'active' THEN (extract(epoch FROM now() - h.query_start) * 1000000)::int8 END,
  h.wait_event_type = 'Lock',
  CASE w.wait_event WHEN 'relation' THEN EXISTS (
    WITH locks AS MATERIALIZED (SELECT pid, relation, mode, granted FROM pg_locks WHERE locktype = 'relation' AND pid IN (h.pid, w.pid))
    SELECT FROM locks has JOIN locks wants USING (relation) WHERE has.pid = h.pid AND wants.pid = w.pid AND NOT wants.granted
      AND has.mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock')) END,
  w.wait_event = 'advisory'
FROM pg_stat_get_activity($1::int4) h, pg_stat_get_activity($2::int4) w
WHERE w.wait_event_type = 'Lock' AND h.pid = ANY (pg_blocking_pids(w.pid))`

// workingSQL decides whether session $1, whose lock blocks the walsender $2, may finish by itself and so need not be aborted. It returns one row if
// $1 and all that it waits for are active: none is a prepared transaction (PID 0), the walsender, idle in a transaction, or waiting for its client.
// If $3 is false, $1 must also be rewriting a table or building an index.
const workingSQL = `
WITH RECURSIVE chain (pid) AS (
  SELECT $1::int4 UNION SELECT unnest(pg_blocking_pids(pid)) FROM chain WHERE pid NOT IN (0, $2::int4)
)
SELECT 1 FROM chain LEFT JOIN pg_stat_get_activity(chain.pid) a USING (pid)
HAVING bool_and(coalesce(pid <> $2::int4 AND a.state = 'active' AND a.wait_event_type IS DISTINCT FROM 'Client', false))
  AND ($3::bool OR EXISTS (SELECT FROM pg_stat_progress_cluster WHERE pid = $1::int4
    UNION ALL SELECT FROM pg_stat_progress_create_index WHERE pid = $1::int4))`
