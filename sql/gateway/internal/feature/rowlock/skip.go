package rowlock

import (
	"context"
	"maps"
	"slices"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/wire"
)

const (
	// stuckLimit is how long a statement with SKIP LOCKED or NOWAIT is repeated while it keeps locking rows that it should have skipped, because
	// other nodes hold them. Then the statement fails.
	stuckLimit = time.Second

	// firstSearch is how many executions of a SKIP LOCKED statement must hit rows that other nodes hold, before the gateway looks such
	// rows up in bulk.
	firstSearch = 4
	// pagesPerRun and maxPages size the search for rows that other nodes hold, around a row that a statement could not lock. It covers pagesPerRun
	// table pages in each direction for each failed execution of the statement, and at most maxPages.
	pagesPerRun, maxPages = 32, 2048
)

// skipping is what a statement with SKIP LOCKED or NOWAIT knows of the rows that other nodes have locked. Before the statement is repeated, a
// helper session locks ("occupies") those rows on this node, so that PostgreSQL skips them or fails.
type skipping struct {
	// denied lists the rows that the statement's last execution locked in PostgreSQL, but whose cluster-wide locks other sessions hold or await.
	denied []mtm.LockedRow
	// runs counts the executions of the statement that were undone because another session had the cluster-wide lock on one of their rows.
	runs uint32
	// found records, for each table, how many executions of the statement had been undone when the table was last searched for rows that other nodes
	// hold. The next search is due when that number has doubled.
	found map[mtm.TableName]uint32
	// tables lists the tables in which the statement has hit a row that another session holds cluster-wide, with the lock mode that it asked for.
	tables map[mtm.TableName]mtm.LockMode
	// tried has the rows, held elsewhere in the cluster, that a helper session was asked to lock on this node so that the last
	// execution would skip them.
	tried map[mtm.LockedRow]bool
	// stuck is when the statement last hit a row that was not yet known to be held elsewhere. Since then it has only locked rows that it should have
	// skipped. It fails when that has lasted for stuckLimit.
	stuck time.Time
	// blocked is set if the latest execution waited for a row that a helper session had locked to make it skip the row. One of the statement's
	// locking clauses then lacks SKIP LOCKED and NOWAIT.
	blocked bool
	// leave releases the rows that a helper session has locked on this node to make the statement skip them, and reports whether the statement has
	// waited for one. It is nil if no rows are locked that way.
	leave func() bool
}

// noteDenied records the rows that a SKIP LOCKED statement must skip in its next execution, because other sessions hold them cluster-wide. If the
// last execution should already have skipped them all, noteDenied returns a pause before the next, or an error once that has lasted for stuckLimit.
func (t *trial) noteDenied() (pause time.Duration, e *mtm.Error) {
	if len(t.skip.denied) == 0 {
		return 0, nil
	}
	if t.f.Busy.add(t.skip.denied); t.skip.tables == nil {
		t.skip.tables, t.skip.tried, t.skip.found = map[mtm.TableName]mtm.LockMode{}, map[mtm.LockedRow]bool{}, map[mtm.TableName]uint32{}
	}
	progress := false
	for _, row := range t.skip.denied {
		t.skip.tables[row.Key.Table], progress = row.Mode, progress || !t.skip.tried[row]
	}
	if progress || t.skip.stuck.IsZero() {
		t.skip.stuck = time.Now()
	}
	if time.Since(t.skip.stuck) > stuckLimit {
		return 0, errHeld(t.skip.denied[0], "It could not be skipped.")
	}
	return time.Since(t.skip.stuck) / 10, nil
}

// occupy makes a helper session lock, in this node's PostgreSQL, rows that other sessions hold cluster-wide, so that the next
// execution of a SKIP LOCKED statement skips them. They are the rows that the last execution could not get, and the rows of the same
// tables in the Busy cache that are still held.
func (t *trial) occupy(ctx context.Context, pause time.Duration) *mtm.Error {
	time.Sleep(pause)
	t.search(ctx)
	keys := map[mtm.LockKey]bool{}
	for _, row := range t.skip.denied {
		keys[row.Key] = true
	}
	// Rows that a helper session locked for the last execution are forgotten, unless their cluster-wide lock was denied again. The comparison is by
	// lock key, because identical rows of a table without a primary key share one.
	maps.DeleteFunc(t.skip.tried, func(row mtm.LockedRow, _ bool) bool { return !keys[row.Key] })
	for _, row := range t.skip.denied {
		t.skip.tried[row] = true
	}
	rows := slices.DeleteFunc(t.f.Busy.of(t.skip.tables), func(row mtm.LockedRow) bool { return t.skip.tried[row] || t.has(row) || t.f.holds(row) })
	if len(rows) > 0 {
		free, held, e := t.f.Rows.Try(ctx, t.f.PID, rows)
		if e != nil {
			return e
		}
		t.release(free)
		t.f.Busy.remove(free)
		for _, row := range held {
			t.skip.tried[row] = true
		}
	}
	t.starvation.skips(t.skip.denied, t.skip.tried)
	if t.skip.denied = nil; len(t.skip.tried) == 0 {
		return nil
	}
	var err error
	t.skip.leave, err = t.f.Rows.Occupy(ctx, t.f.PID, slices.Collect(maps.Keys(t.skip.tried)))
	return wire.AsError(err)
}

// search looks for rows that other nodes have locked, near a row that the statement has just failed to get, and caches them in Busy. A SKIP LOCKED
// statement then need not discover them by one execution each. A search takes about as long as all executions so far, so a table is searched again
// only when their number has doubled.
func (t *trial) search(ctx context.Context) {
	if len(t.skip.denied) == 0 {
		return
	}
	near := t.skip.denied[0]
	if t.skip.runs++; t.skip.runs < max(firstSearch, 2*t.skip.found[near.Key.Table]) {
		return
	}
	t.skip.found[near.Key.Table] = t.skip.runs
	unknown := t.f.Busy.lacks(near.Key.Table, t.f.Sole.HeldElsewhere(ctx, near))
	if len(unknown) == 0 {
		return
	}
	rows, err := t.f.Rows.Search(ctx, near, min(t.skip.runs*pagesPerRun, maxPages), unknown)
	if t.f.Busy.add(rows); err != nil {
		t.f.Log.Debug("could not search for the rows that other nodes hold", "err", err)
	}
}

// waits reports whether the statement waits for a locked row, instead of skipping it (SKIP LOCKED) or failing (NOWAIT). It first releases the rows
// that a helper session has locked to make the statement skip them.
func (t *trial) waits() bool {
	t.skip.blocked = t.vacate() || t.skip.blocked
	return t.skip.blocked || !t.skipsOrFails
}

// vacate releases the rows that a helper session has locked on this node to make the statement skip them. It reports whether the statement has waited
// for one instead, which shows that one of its locking clauses lacks SKIP LOCKED and NOWAIT.
func (t *trial) vacate() (blocked bool) {
	leave := t.skip.leave
	t.skip.leave = nil
	return leave != nil && leave()
}
