package tablelock

import (
	"context"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"

	"mtm"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/patience"
	"mtm/sql/gateway/internal/plan"
)

// A late lock is one that no statement's text has shown, as with CASCADE, or with TRUNCATE in a function. A commit reserves those that block
// readers before it asks for its permit, so that it waits for the readers of other nodes without delaying a change of generation. A weaker lock
// would wait only for writers, whose commits it then refuses.

// blocksReaders returns "t" if the transaction has a lock that blocks readers.
var blocksReaders = plan.Declare("blocks_readers", plan.Qualify(`SELECT EXISTS (SELECT FROM pg_catalog.pg_locks
  WHERE pid = pg_catalog.pg_backend_pid() AND locktype = 'relation' AND mode = 'AccessExclusiveLock')`))

// lateSQL lists the replicated tables that process $1 has locked against readers, parents first. Another session runs it, and so sees the
// tables as the other nodes do: with their committed names, also if they are dropped, and without new ones.
var lateSQL = `SELECT c.oid, n.nspname::text, c.relname::text
FROM pg_locks l, LATERAL (SELECT * FROM pg_class WHERE oid = l.relation OFFSET 0) c, LATERAL (SELECT * FROM pg_namespace WHERE oid = c.relnamespace OFFSET 0) n
WHERE l.pid = $1 AND l.locktype = 'relation' AND l.mode = 'AccessExclusiveLock' AND l.granted AND n.nspname <> 'mtm' AND pg_relation_is_publishable(c.oid)
ORDER BY c.relhassubclass DESC, c.oid LIMIT ` + strconv.Itoa(maxLockedTables)

// lockLate reserves the late locks of a transaction that is about to commit on all nodes, within the session's timeouts.
func (f *Feature) lockLate(ctx context.Context, c plan.Conn) *mtm.Error {
	if !c.State().Block.DDL { // spare the shared connection the commits of code that is merely unreadable
		if blocks, e := c.Ask(blocksReaders); e != nil || blocks != "t" {
			return plan.Bare(e)
		}
	}
	tables, err := own.LookUp(f.Own, func(ctx context.Context, conn *pgx.Conn) ([]lockedTable, error) {
		rows, _ := conn.Query(ctx, lateSQL, f.PID) // rows has the error
		return pgx.CollectRows(rows, func(row pgx.CollectableRow) (t lockedTable, err error) {
			t.Mode, err = mtm.LockAccessExclusive, row.Scan(&t.OID, &t.Schema, &t.Name)
			return t, err
		})
	})
	if err != nil {
		f.Log.Debug("could not read the table locks of a commit", "err", err)
	}
	if tables = slices.DeleteFunc(tables, f.reserved); len(tables) == 0 {
		return nil
	}
	return patience.Await(ctx, c, patience.Wait{
		Detail: waitedDetail,
		Run: func(ctx context.Context) *mtm.Error {
			return f.lockTables(ctx, nil, lockPlan{tables: tables, gentle: true})
		},
	})
}
