package rowlock

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/coordinator/turns"
	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
)

// This file gives a transaction that lapses the keys of its rows, and the marks that tell other writers of them (T5 of package turns).

const (
	// keyLag is how long a transaction waits for the key of a row that it has in PostgreSQL. The row's last writer releases the key only when all
	// nodes have its commit.
	keyLag = 100 * time.Millisecond
	// maxMarked bounds the tables that a statement's marks name. Beyond it, they are on every table.
	maxMarked = 64
)

// lapse is what the open transaction has claimed outside its trials. Feature.mu guards it.
type lapse struct {
	keyedTo mtm.LSN // the rows before this position have keys, or are in keyless
	tables  []mtm.TakenTable
	keyless []string // the tables in which it has rows without keys
	queued  []queuedRow
}

// queuedRow is a request for the key of a row for which the backend has waited in PostgreSQL.
type queuedRow struct {
	mtm.LockedRow
	withdraw func()
}

// TakeKeys takes the keys of the rows that the transaction has locked or changed. Mark must follow. Any goroutine may call both.
func (f *Feature) TakeKeys(ctx context.Context) {
	f.mu.Lock()
	defer f.mu.Unlock()
	// With holding set, the transaction's end waits for mu, or else BetweenRequests releases the keys.
	if f.holding.Store(true); !f.isOutsideTurn() || f.Exposure().Commits {
		return
	}
	if err := f.takeKeys(ctx); err != nil {
		f.lapse.keyless = append(f.lapse.keyless, mtm.EveryTable)
		f.Log.Debug("could not take the keys of an open transaction's rows; other nodes wait for them only briefly", "err", err)
	}
}

func (f *Feature) isOutsideTurn() bool {
	standing := f.Turn().Standing(uint32(f.PID))
	return !f.closed && standing != turns.None && !standing.Writes()
}

func (f *Feature) takeKeys(ctx context.Context) error {
	tentative := f.inTrial.Load()
	xid, err := f.transactionID(ctx)
	if xid == 0 {
		return err
	}
	taken, err := f.Rows.Locked(ctx, mtm.LockSpan{XID: uint32(xid), Earlier: f.lapse.keyedTo, Since: f.lapse.keyedTo, Sums: true})
	if err != nil {
		return err
	}
	tentative, f.lapse.tables = tentative || f.inTrial.Load(), taken.Tables
	found := f.unheld(xid, taken)
	denied, e := f.claim(ctx, found, found.rows)
	if len(denied) > 0 && e == nil && !tentative {
		brief, cancel := context.WithTimeout(ctx, keyLag)
		defer cancel()
		if f.Rows.Await(brief, f.PID, denied[0]) == nil {
			denied, e = f.claim(ctx, found, denied)
		}
		if len(denied) > 0 && f.Exposure().All.Locks {
			f.unsure.Store(true)
		}
	}
	if e != nil {
		return e
	}
	if !found.whole {
		for _, table := range taken.Tables {
			f.lapse.keyless = append(f.lapse.keyless, table.Name)
		}
	}
	if tentative { // the trial deals with the rows that are denied
		return nil
	}
	for _, row := range found.rows {
		if !f.held[claimOf(row)] {
			f.lapse.keyless = append(f.lapse.keyless, row.Key.Table.Name)
		}
	}
	f.lapse.keyedTo, f.lapse.keyless = taken.End, slices.Compact(slices.Sorted(slices.Values(f.lapse.keyless)))
	return nil
}

// claim tries the keys of rows, which are among those found, and records those that are granted.
func (f *Feature) claim(ctx context.Context, found locked, rows []mtm.LockedRow) (denied []mtm.LockedRow, e *mtm.Error) {
	if len(rows) == 0 {
		return nil, nil
	}
	granted, denied, e := f.Rows.Try(ctx, f.PID, rows)
	f.add(found, granted)
	return denied, e
}

const transactionSQL = `SELECT coalesce(max(backend_xid::text::int8), 0), pg_snapshot_xmax(pg_current_snapshot())::text::int8 FROM pg_stat_get_activity($1)`

// transactionID returns that of the session, with its epoch, or 0 if it has none.
func (f *Feature) transactionID(ctx context.Context) (uint64, error) {
	var xid uint32
	var near uint64
	err := f.Own.Use(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, transactionSQL, f.PID).Scan(&xid, &near)
	})
	if err != nil || xid == 0 {
		return 0, err
	}
	return near + uint64(int32(xid-uint32(near))), nil
}

// Mark tells the turn which marks the transaction needs, and so lets it lapse.
func (f *Feature) Mark(ctx context.Context) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.isOutsideTurn() {
		return
	}
	x, marks := f.Exposure(), marks{}
	for c := range f.held {
		marks.add(mtm.MarkRows, c.key.Table.Name)
	}
	for _, row := range f.lapse.queued {
		marks.add(mtm.MarkRows, row.Key.Table.Name)
	}
	for _, table := range f.lapse.tables {
		if table.Changes&mtm.Rekeyed != 0 {
			marks.add(mtm.MarkAll, table.Name)
		} else if table.Changes&mtm.Deleted != 0 || table.Changes&mtm.Inserted != 0 && x.All.Inserts {
			marks.add(mtm.MarkInserts, table.Name)
		}
	}
	marks.add(mtm.MarkUnkeyed, f.lapse.keyless...)
	marks.add(mtm.MarkAll, x.All.Keyless...)
	waits := x.Waits
	if x.Commits {
		marks.add(mtm.MarkAll, f.look(ctx, x.All).tables...)
	} else if x.Running != nil && !x.Waits {
		waits = f.markRunning(ctx, marks, *x.Running)
	} else if x.Running != nil {
		marks.add(mtm.MarkRows, f.look(ctx, *x.Running).reachable()...)
	}
	f.Turn().Keyed(uint32(f.PID), turns.Keys{Marks: slices.Collect(maps.Keys(marks)), Chained: waits && len(f.held) > 0})
}

// markRunning adds the marks for the rows that a statement has yet to lock. Other writers need not wait for one that asks for its keys after
// its run, that sleeps, or that has its place in the queue for a key. markRunning reports whether the statement waits for a row.
func (f *Feature) markRunning(ctx context.Context, marks marks, rows plan.Rows) bool {
	checked, seen := f.inTrial.Load(), f.look(ctx, rows)
	switch {
	case seen.sleeps:
	case checked || seen.awaits != nil && f.queueFor(ctx, *seen.awaits):
		marks.add(mtm.MarkRows, seen.reachable()...)
	case seen.awaits != nil:
		marks.add(mtm.MarkBlocked, seen.tables...)
	default:
		marks.add(mtm.MarkAll, seen.tables...)
	}
	return seen.awaits != nil
}

// queueFor requests the key of the row for which the backend waits, and reports whether another session has it. The backend gets the row as soon
// as that session ends, so no later waiter of another node may get the key first.
func (f *Feature) queueFor(ctx context.Context, place mtm.RowPlace) bool {
	row, found := f.Rows.At(ctx, place)
	if !found {
		return false
	}
	if f.held[claimOf(row)] || slices.ContainsFunc(f.lapse.queued, func(q queuedRow) bool { return claimOf(q.LockedRow) == claimOf(row) }) {
		return true
	}
	granted, denied, _ := f.Rows.Try(ctx, f.PID, []mtm.LockedRow{row})
	if len(granted) > 0 {
		f.Rows.Release(f.PID, granted, mtm.GID{})
	} else if len(denied) > 0 {
		f.lapse.queued = append(f.lapse.queued, queuedRow{row, f.Rows.Queue(f.PID, row)})
	}
	return len(denied) > 0
}

// unqueue ends the requests of queueFor. A key that the transaction has claimed since then stays. The caller holds mu.
func (f *Feature) unqueue(after mtm.GID) {
	f.lapse.queued = slices.DeleteFunc(f.lapse.queued, func(q queuedRow) bool {
		if f.held[claimOf(q.LockedRow)] {
			return false
		}
		f.Rows.Release(f.PID, []mtm.LockedRow{q.LockedRow}, after)
		q.withdraw()
		return true
	})
}

// sight is what PostgreSQL shows of the backend, and of the tables that its statements reach.
type sight struct {
	tables []string
	listed bool // the statement comes to no others
	sleeps bool
	awaits *mtm.RowPlace
}

// lookSQL lists the tables $2 or, if those are over $3 or $4 is true, the tables in which the backend has begun to write or lock rows. Otherwise
// it reads pg_locks only for a backend that waits for a row. That one has, or awaits, a lock of type tuple.
const lookSQL = `WITH reached AS (SELECT DISTINCT relname FROM pg_class WHERE oid = ANY ($2) AND relkind = 'r' LIMIT $3::int + 1),
		listed AS (SELECT count(*) <= $3 AND NOT $4 AS yes FROM reached)
	SELECT ARRAY(SELECT convert_to(relname, 'UTF8') FROM (SELECT relname FROM reached WHERE (SELECT count(*) <= $3 FROM reached)
			UNION SELECT relname FROM pg_locks JOIN pg_class c ON c.oid = relation WHERE NOT (SELECT yes FROM listed) AND pid = $1
				AND mode = ANY ('{RowShareLock,RowExclusiveLock}') AND relkind = 'r' AND relpersistence = 'p' AND c.oid >= 16384) t LIMIT $3 + 1),
		(SELECT yes FROM listed), coalesce(a.wait_event = 'PgSleep', false),
		coalesce(l.reltablespace, 0), coalesce(l.file, 0), coalesce(l.page, 0), coalesce(l.tuple, 0), coalesce(l.mode, '')
	FROM pg_stat_get_activity($1) a LEFT JOIN LATERAL (SELECT c.reltablespace, pg_relation_filenode(c.oid) AS file, page, tuple, mode
		FROM pg_locks JOIN pg_class c ON c.oid = relation
		WHERE a.wait_event = ANY ('{transactionid,tuple}') AND locktype = 'tuple' AND pid = $1 LIMIT 1) l ON true`

func (f *Feature) look(ctx context.Context, rows plan.Rows) (s sight) {
	var names [][]byte
	var place mtm.RowPlace
	var mode string
	err := f.Own.Use(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, lookSQL, f.PID, rows.Tables, maxMarked, rows.Unlisted).
			Scan(&names, &s.listed, &s.sleeps, &place.Tablespace, &place.File, &place.Block, &place.Offset, &mode)
	})
	if err != nil || len(names) > maxMarked {
		return sight{tables: []string{mtm.EveryTable}}
	}
	if parsed, waits := mtm.ParseLockMode(mode); waits {
		place.Mode, s.awaits = parsed, &place
	}
	for _, name := range names {
		s.tables = append(s.tables, string(name))
	}
	return s
}

// reachable returns the tables that the statement may come to. That is too many for a mark that delays their writers.
func (s sight) reachable() []string {
	if !s.listed {
		return []string{mtm.EveryTable}
	}
	return s.tables
}

type marks map[mtm.LockKey]bool

func (m marks) add(kind mtm.MarkKind, tables ...string) {
	for _, table := range tables {
		m[mtm.MarkKey(table, kind)] = true
	}
}

// errUnsure fails a transaction whose row locks no commit will check.
var errUnsure = mtm.Conflict("The transaction has locked rows that a transaction of another node may have too, and has written nothing by which the nodes could check that.")
