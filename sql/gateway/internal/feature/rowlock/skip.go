package rowlock

import (
	"context"
	"maps"
	"slices"
	"time"

	"mtm/internal/mtm"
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
	// found limits how often a table is scanned for the rows that other nodes hold, which saves rerunning a SKIP LOCKED statement once for each such
	// row. It has the number of reruns at each table's last scan; the next is due when that number has doubled.
	found map[mtm.TableName]uint32
	// tables lists the tables in which the statement has hit a row that another session holds cluster-wide, with the lock mode that it asked for.
	// Before a rerun, all rows of these tables that are known to be held are locked locally, so that SKIP LOCKED skips them.
	tables map[mtm.TableName]mtm.LockMode
	// tried has the rows that other sessions hold cluster-wide, and that a SKIP LOCKED statement's last execution therefore had to skip. mtmd was
	// asked to lock them in a separate session of this node's PostgreSQL, which would otherwise see them as free.
	tried map[mtm.LockedRow]bool
	// stuck is when a SKIP LOCKED statement last hit a newly discovered row lock of another node. If for stuckLimit its reruns hit only locks that
	// were known, and that it should therefore have skipped, the statement fails.
	stuck time.Time
	// blocked is set if the statement waited for a row that mtmd had locked locally to make it skip the row. One of its locking clauses then lacks
	// SKIP LOCKED and NOWAIT, so the statement is made to wait for cluster-wide row locks too.
	blocked bool
	// leave unlocks the rows that mtmd has locked in a separate local session, so that the client's SKIP LOCKED statement skips what other nodes
	// hold. It reports whether the statement waited for one instead, as a second clause without SKIP LOCKED would. It is nil if no rows are locked
	// that way.
	leave func() bool
}

// noteDenied records the rows that a SKIP LOCKED statement must skip in its next execution, because other sessions hold them cluster-wide. If all
// were known before, making PostgreSQL skip them has failed. noteDenied then returns a growing pause before the next attempt, or an error once the
// attempts have failed for stuckLimit.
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
	// tried becomes the rows that a helper session will lock, so that the rerun of the SKIP LOCKED statement skips them. Rows from earlier runs may
	// be free by now, and stay only if their cluster-wide lock was just denied again. The comparison is by lock key, because identical rows of a
	// table without a primary key share one.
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

// search finds rows that other nodes have locked, in the table pages around a row that a SKIP LOCKED statement has just failed to get, and caches
// them in Busy. Otherwise the statement would be undone and repeated once for each such row. A search costs about as much as all repeats so far, so a
// table is searched again only when the number of repeats has doubled.
func (t *trial) search(ctx context.Context) {
	if len(t.skip.denied) == 0 {
		return
	}
	near := t.skip.denied[0]
	if t.skip.runs++; t.skip.runs < max(firstSearch, 2*t.skip.found[near.Key.Table]) {
		return
	}
	t.skip.found[near.Key.Table] = t.skip.runs
	unknown := t.f.Busy.lacks(near.Key.Table, t.f.Peers.HeldElsewhere(ctx, near))
	if len(unknown) == 0 {
		return
	}
	rows, err := t.f.Rows.Search(ctx, near, min(t.skip.runs*pagesPerRun, maxPages), unknown)
	if t.f.Busy.add(rows); err != nil {
		t.f.Log.Debug("could not search for the rows that other nodes hold", "err", err)
	}
}

// waits reports whether the statement waits for a locked row, instead of skipping it (SKIP LOCKED) or failing (NOWAIT). Its text may have both kinds
// of clause. So waits releases the helper session that has locked other nodes' rows locally, which reports whether it blocked the statement.
func (t *trial) waits() bool {
	t.skip.blocked = t.vacate() || t.skip.blocked
	return t.skip.blocked || !t.skipsOrFails
}

// vacate ends the helper session's local locks on rows that other nodes hold. They were taken to make SKIP LOCKED or NOWAIT see those rows as locked.
// vacate reports whether the statement waited for one instead, which shows that one of its locking clauses has neither option.
func (t *trial) vacate() (blocked bool) {
	leave := t.skip.leave
	t.skip.leave = nil
	return leave != nil && leave()
}
