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
	// stuckLimit is for how long a statement is repeated that keeps getting rows which it is to skip.
	stuckLimit = time.Second

	firstSearch           = 4        // runs
	pagesPerRun, maxPages = 32, 2048 // of a search, in each direction
)

// skipping is what a trial with SKIP LOCKED or NOWAIT knows of the rows that other nodes hold.
type skipping struct {
	denied  []mtm.LockedRow                // to the last run
	runs    uint32                         // to which any were
	found   map[mtm.TableName]uint32       // runs, as of the last search in a table
	tables  map[mtm.TableName]mtm.LockMode // in which any run has met such rows
	tried   map[mtm.LockedRow]bool         // were to be occupied during the last run
	stuck   time.Time                      // since when each run has met only those
	blocked bool                           // the latest run has waited for one of them
	leave   func() bool                    // nil: no rows are occupied
}

// noteDenied remembers the rows to skip. If the last run was to skip them all already, the next is due only after a pause.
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

// occupy has the rows locked here that the last run was denied, and the busy ones of their tables that are still held.
func (t *trial) occupy(ctx context.Context, pause time.Duration) *mtm.Error {
	time.Sleep(pause)
	t.search(ctx)
	keys := map[mtm.LockKey]bool{}
	for _, row := range t.skip.denied {
		keys[row.Key] = true
	}
	maps.DeleteFunc(t.skip.tried, func(row mtm.LockedRow, _ bool) bool { return !keys[row.Key] }) // equal rows of a table without a key share one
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
	t.hunger.skips(t.skip.denied, t.skip.tried)
	if t.skip.denied = nil; len(t.skip.tried) == 0 {
		return nil
	}
	var err error
	t.skip.leave, err = t.f.Rows.Occupy(ctx, t.f.PID, slices.Collect(maps.Keys(t.skip.tried)))
	return wire.AsError(err)
}

// search spares a statement to meet many held rows one by one: it makes those busy that lie around the last. That takes about as long as
// the runs have so far, so a table is searched again only when their number has doubled.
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

// waits ends the occupation, and reports whether the latest run is one that waits for a row.
func (t *trial) waits() bool {
	t.skip.blocked = t.vacate() || t.skip.blocked
	return t.skip.blocked || !t.hurried
}

// vacate ends the occupation, and reports whether the statement has waited for it: a clause of it does not skip.
func (t *trial) vacate() (blocked bool) {
	leave := t.skip.leave
	t.skip.leave = nil
	return leave != nil && leave()
}
