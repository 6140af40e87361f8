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
	// stuckLimit is how long a statement is repeated while it keeps locking rows that it should have skipped. Then the statement fails.
	stuckLimit = time.Second

	firstSearch           = 4        // how many runs must be denied a row before trial.search first searches
	pagesPerRun, maxPages = 32, 2048 // the pages that a search covers in each direction: per denied run, and at most
)

// skipping is what a statement with SKIP LOCKED or NOWAIT knows of the rows that other nodes have locked. Before the statement is repeated, a
// helper session locks ("occupies") those rows on this node, so that PostgreSQL skips them or fails.
type skipping struct {
	denied  []mtm.LockedRow                // the rows whose cluster-wide locks the last run was denied
	runs    uint32                         // how many runs were denied a row
	found   map[mtm.TableName]uint32       // the value of runs at the last search in each table
	tables  map[mtm.TableName]mtm.LockMode // the tables in which any run was denied a row, with the lock mode
	tried   map[mtm.LockedRow]bool         // the rows that the helper session was asked to lock for the last run
	stuck   time.Time                      // since when the runs have been denied only rows in tried
	blocked bool                           // the latest run has waited for a row that the helper session locked
	leave   func() bool                    // releases the helper session's locks; nil if it has none
}

// noteDenied records the rows that the next run must skip. If the last run should already have skipped them all, noteDenied returns a pause
// before the next run, or an error once that has lasted for stuckLimit.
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

// occupy makes a helper session lock rows on this node, so that the next run skips them. They are the rows that the last run was denied, and the
// rows of the same tables in the Busy cache that are still locked in the cluster.
func (t *trial) occupy(ctx context.Context, pause time.Duration) *mtm.Error {
	time.Sleep(pause)
	t.search(ctx)
	keys := map[mtm.LockKey]bool{}
	for _, row := range t.skip.denied {
		keys[row.Key] = true
	}
	// Identical rows of a table without a primary key share one lock key, so all tried rows with a denied key are kept.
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

// search adds to the Busy cache the rows near the last denied one that other nodes have locked, so that the statement need not discover them one
// by one. A search takes about as long as all runs so far, so a table is searched again only when the number of runs has doubled.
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

// waits releases the helper session's row locks, and reports whether the statement waits for a locked row instead of skipping it or failing.
func (t *trial) waits() bool {
	t.skip.blocked = t.vacate() || t.skip.blocked
	return t.skip.blocked || !t.skipsOrFails
}

// vacate releases the helper session's row locks. It reports whether the statement has waited for one, which shows that one of its clauses does
// not skip.
func (t *trial) vacate() (blocked bool) {
	leave := t.skip.leave
	t.skip.leave = nil
	return leave != nil && leave()
}
