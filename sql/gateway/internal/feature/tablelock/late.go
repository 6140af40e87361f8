package tablelock

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgname"
	"mtm/sql/gateway/internal/feature/winner"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/patience"
	"mtm/sql/gateway/internal/plan"
)

// A late lock is one that no statement's text has shown, as with CASCADE, or with TRUNCATE in a function. A commit reserves those that block
// readers before it asks for its permit, so that it waits for the readers of other nodes without delaying a change of generation. A weaker lock
// would wait only for writers, whose commits it then refuses.

// mayLockLate reports whether st, which is DDL or locks tables, may take a late lock. Only then does its commit read pg_locks, whose size depends on
// the other sessions. A wrong false costs a conflict with a reader.
func mayLockLate(st plan.Statement) bool {
	text := pgname.Fold(st.Own())
	if st.Verb == "create" {
		return strings.Contains(text, "replace") && (strings.Contains(text, "view") || strings.Contains(text, "rule"))
	}
	return st.Locks == nil || st.Locks.Explicit || strings.Contains(text, "cascade")
}

// blocksReaders returns "t" if the transaction has a lock that blocks readers.
var blocksReaders = plan.Declare("blocks_readers", plan.Qualify(`SELECT EXISTS (SELECT FROM pg_catalog.pg_locks
  WHERE pid = pg_catalog.pg_backend_pid() AND locktype = 'relation' AND mode = 'AccessExclusiveLock')`))

// lateSQL lists the replicated tables and the views that process $1 has locked in one of the modes $2, parents first. Another session runs it, and so sees
// them as the other nodes do: with their committed names, also if they are dropped, and without new ones.
var lateSQL = `SELECT c.oid, n.nspname::text, c.relname::text, c.relkind = ANY ('{v,m}'), l.mode
FROM pg_locks l, LATERAL (SELECT * FROM pg_class WHERE oid = l.relation OFFSET 0) c, LATERAL (SELECT * FROM pg_namespace WHERE oid = c.relnamespace OFFSET 0) n
WHERE l.pid = $1 AND l.locktype = 'relation' AND l.mode = ANY ($2::text[]) AND l.granted AND n.nspname <> 'mtm'
  AND (pg_relation_is_publishable(c.oid) OR c.relkind = ANY ('{v,m}') AND c.relpersistence = 'p')
ORDER BY c.relhassubclass DESC, c.oid LIMIT ` + strconv.Itoa(maxLockedTables)

// lockLate reserves the late locks of a transaction that is about to commit on all nodes, within the session's timeouts.
func (f *Feature) lockLate(ctx context.Context, c plan.Conn) *mtm.Error {
	if f.nowait.Load() {
		if e := f.reserveAtOnce(ctx, c); e != nil {
			return e
		}
	}
	if !c.State().Block.DDL { // spare the shared connection the commits of code that is merely unreadable
		if blocks, e := c.Ask(blocksReaders); e != nil || blocks != "t" {
			return plan.Bare(e)
		}
	}
	tables, views := f.lateLocks(mtm.LockAccessExclusive)
	if e := f.awaitReaders(ctx, c, views); e != nil || len(tables) == 0 {
		return e
	}
	return patience.Await(ctx, c, patience.Wait{
		Detail: waitedDetail,
		Run: func(ctx context.Context) *mtm.Error {
			return f.lockTables(ctx, nil, lockPlan{tables: tables, gentle: true})
		},
	})
}

// lateLocks returns what the transaction has locked on this node only, in the mode weakest or a stronger one, or nothing if the lookup fails.
func (f *Feature) lateLocks(weakest mtm.LockMode) (tables []lockedTable, views []mtm.TableName) {
	type relation struct {
		OID          uint32
		Schema, Name string
		View         bool
		Mode         string
	}
	var modes []string
	for mode := weakest; mode.Valid(); mode++ {
		modes = append(modes, mode.String())
	}
	found, err := own.LookUp(f.Own, func(ctx context.Context, conn *pgx.Conn) ([]relation, error) {
		rows, _ := conn.Query(ctx, lateSQL, f.PID, modes) // rows has the error
		return pgx.CollectRows(rows, pgx.RowToStructByPos[relation])
	})
	if err != nil {
		f.Log.Debug("could not read the table locks of a commit", "err", err)
	}
	for _, r := range found {
		mode, _ := mtm.ParseLockMode(r.Mode)
		table := lockedTable{OID: r.OID, TableLock: mtm.TableLock{TableName: mtm.TableName{Schema: r.Schema, Name: r.Name}, Mode: mode}}
		if r.View {
			views = append(views, table.TableName)
		} else if !f.reserved(table) {
			tables = append(tables, table)
		}
	}
	return tables, views
}

// readerRounds is how often a commit lists the readers of its views. New ones do not queue behind it, and must not delay it forever.
const readerRounds = 3

// awaitReaders waits for the transactions that read views on other nodes. No reservation can, because LOCK TABLE refuses a materialized view, and
// would lock the tables of any other.
func (f *Feature) awaitReaders(ctx context.Context, c plan.Conn, views []mtm.TableName) *mtm.Error {
	if len(views) == 0 {
		return nil
	}
	began := time.Now()
	for range readerRounds {
		readers := f.Others.ReadersElsewhere(ctx, views)
		if len(readers) == 0 {
			break
		}
		for _, reader := range readers {
			loss := winner.Loss{Waited: time.Since(began), Passed: time.Since(began), Err: &mtm.Error{
				Winner: &mtm.Winner{LockOwner: reader}, Detail: fmt.Sprintf("It waited for %v, which reads a view that it changes.", reader),
			}}
			if _, e := f.Winners.Wait(ctx, c, f.PID, loss); e != nil {
				return e
			}
		}
	}
	return nil
}
