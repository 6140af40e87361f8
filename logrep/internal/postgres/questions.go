package postgres

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"
)

// What is asked about who waits for whom, by name.
const (
	AskBlockers  = "blockers"  // for whom the processes $1 wait: a LockWait each
	AskWorking   = "working"   // whether session $1 may end by itself
	AskRuns      = "runs"      // whether session $1 runs transaction $2
	AskCancel    = "cancel"    // cancels what $1 runs, if $2 waits for it or is 0
	AskTerminate = "terminate" // ends session $1, if $2 waits for it
)

// questions are their statements, with parameters that do no harm.
var questions = []struct {
	name, sql string
	try       []string
}{
	{AskBlockers, blockersSQL, []string{"{}"}},
	{AskHolder, holderSQL, []string{"0", "0"}},
	{AskWorking, workingSQL, []string{"0", "0", "true"}},
	{AskRuns, "SELECT FROM pg_stat_activity WHERE pid = $1::int4 AND backend_xid = $2::xid", []string{"0", "0"}},
	{AskCancel, "SELECT pg_cancel_backend($1::int4) WHERE $2::int4 = 0 OR $1::int4 = ANY (pg_blocking_pids($2::int4))", []string{"0", "1"}},
	{AskTerminate, "SELECT pg_terminate_backend($1::int4) WHERE $1::int4 = ANY (pg_blocking_pids($2::int4))", []string{"0", "1"}},
}

// PrepareQuestions makes their plans, and uses each once: then they need few catalogs, and get past who locks those.
func PrepareQuestions(ctx context.Context, conn *pgconn.PgConn) error {
	if err := Run(ctx, conn, "SET plan_cache_mode = force_generic_plan"); err != nil {
		return err
	}
	for _, q := range questions {
		if _, err := conn.Prepare(ctx, q.name, q.sql, nil); err != nil {
			return err
		}
		if _, err := Ask(ctx, conn, q.name, q.try...); err != nil {
			return err
		}
	}
	return nil
}

// Ask runs a statement that was prepared, with parameters as text.
func Ask(ctx context.Context, conn *pgconn.PgConn, name string, args ...string) ([][][]byte, error) {
	res := conn.ExecPrepared(ctx, name, Texts(args), nil, nil).Read()
	return res.Rows, res.Err
}

// A prepared transaction's locks have no pid. Each of them, held for a sub-transaction too, has the virtual transaction
// of the lock on the prepared transaction's own xid. Locks on a page or on the extension of a relation are held for an instant: no conflict.
const blockersSQL = `
WITH waiting AS MATERIALIZED (
  SELECT pid FROM pg_stat_activity WHERE pid = ANY ($1::int4[]) AND wait_event_type = 'Lock' AND wait_event NOT IN ('extend', 'page')
), blocking AS MATERIALIZED (
  SELECT DISTINCT pid, unnest(pg_blocking_pids(pid)) AS blocker FROM waiting
), locks AS MATERIALIZED (
  SELECT * FROM pg_locks WHERE EXISTS (SELECT FROM blocking WHERE blocker = 0)
)
SELECT b.pid, b.blocker, coalesce(a.state, ''), coalesce(a.backend_type, ''), coalesce(a.application_name, ''), '', '', ''
FROM blocking b LEFT JOIN pg_stat_activity a ON a.pid = b.blocker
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

// workingSQL is one row if session $1, and all that it waits for, is at work: nobody among them is a prepared transaction (0), the walsender $2,
// or who waits for a client or in a transaction that is idle.
const workingSQL = `
WITH RECURSIVE chain (pid) AS (
  SELECT $1::int4 UNION SELECT unnest(pg_blocking_pids(pid)) FROM chain WHERE pid NOT IN (0, $2::int4)
)
SELECT 1 FROM chain LEFT JOIN pg_stat_activity a USING (pid)
HAVING bool_and(coalesce(pid <> $2::int4 AND a.state = 'active' AND a.wait_event_type IS DISTINCT FROM 'Client', false))
  AND ($3::bool OR EXISTS (SELECT FROM pg_stat_progress_cluster WHERE pid = $1::int4
    UNION ALL SELECT FROM pg_stat_progress_create_index WHERE pid = $1::int4))`
