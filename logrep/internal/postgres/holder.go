package postgres

// AskHolder describes session $1, which blocks process $2; there is no row if that wait is over. Its columns are, in microseconds, the start of
// the session's transaction, the time since, the same without its present lock wait, and the time since the start of its running statement;
// then whether it waits for a lock, whether it has or awaits a strong lock on the table that $2 waits for, and whether $2 waits for an advisory lock.
const AskHolder = "holder"

// holderSQL reads pg_locks only where that can matter: conflicts on hot rows are frequent, and their transactions young.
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
