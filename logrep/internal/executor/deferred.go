package executor

import "slices"

// PREPARE TRANSACTION and COMMIT would run deferred triggers with the worker's rights, a superuser's. So mtm.check_deferred runs them before, each as
// the role that controls its table. A role's code may have written any table, and no index finds the triggers that can be deferred.
//
// A session therefore keeps the list of tables that have such a trigger. To fire one that is not on the list, it must first have loaded it, by a scan
// of pg_trigger's index. So the list holds as long as the count of those scans stands still: those that any session has reported, and this session's
// own since. The catalog cache of mtmd cannot replace that count, because it lags behind DDL that commits while the worker waits for a lock.
const deferredSQL = `SELECT scans, tables, CASE WHEN EXISTS (SELECT FROM unnest(tables) t
		WHERE pg_stat_get_xact_blocks_fetched(t) + pg_stat_get_xact_tuples_inserted(t) > 0) THEN mtm.check_deferred($1, false) END
	FROM (SELECT scans, CASE WHEN scans = (SELECT $2::text) THEN (SELECT $3::oid[])
			ELSE ARRAY(SELECT tgrelid FROM pg_trigger WHERE tgdeferrable AND tgenabled IN ('A', 'R')) END AS tables
		FROM (SELECT concat(pg_stat_get_numscans(i) + pg_stat_get_xact_numscans(i), ' since ',
				(SELECT pg_stat_get_db_stat_reset_time(oid) FROM pg_database WHERE datname = current_database())) AS scans
			FROM CAST('pg_trigger_tgrelid_tgname_index' AS regclass) i OFFSET 0) s OFFSET 0) d`

// deferring is the result of deferredSQL, as text. Both fields are nil at first.
type deferring struct{ scans, tables []byte }

// checkDeferred queues the query that runs the deferred triggers, if an ordinary role's code may have run in the transaction.
func (s *Session) checkDeferred() {
	if s.runners.called || s.tainted {
		s.queue(s.lasting(deferredSQL), [][]byte{s.serverPath, s.deferring.scans, s.deferring.tables}, sentStmt{row: func(row [][]byte) {
			s.deferring = deferring{slices.Clone(row[0]), slices.Clone(row[1])}
		}})
	}
}
