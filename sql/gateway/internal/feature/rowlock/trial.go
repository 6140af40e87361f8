package rowlock

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pglogrepl"

	"mtm"
	"mtm/sql/gateway/internal/patience"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
)

const (
	// releaseLag is how long a statement that neither waits nor can be repeated waits all the same: the last holder of a key gives it up
	// just after PostgreSQL has released its row.
	releaseLag = 250 * time.Millisecond
	// stuckLimit is for how long a statement is repeated that keeps getting rows which it is to skip.
	stuckLimit = time.Second
	// maxErrors is how often a statement is repeated that fails on other rows each time.
	maxErrors = 5
)

var (
	position = plan.Declare("log_position", "SELECT pg_catalog.pg_current_wal_insert_lsn()")
	ownXID   = plan.Declare("xid", "SELECT pg_catalog.pg_current_xact_id_if_assigned()")

	warnUnheld = &mtm.Error{
		Code: "01000", Msg: "some rows are locked only on this node until the transaction commits",
		Detail: fmt.Sprintf("Other nodes wait for up to %d rows of a transaction, and not for those of a table whose definition is about to change.", mtm.MaxLockedRows),
		Hint:   "If another node locks them too, one of the transactions fails with 40001.",
	}
)

// trial implements plan.Trial for one statement.
type trial struct {
	f       *Feature
	hurried bool // it has SKIP LOCKED or NOWAIT
	began   time.Time
	errors  int // runs that have failed, and were repeated though no row was denied

	from logMark // where the run has begun; its xid is 0 if the transaction has none

	kept    map[claim]mtm.LockedRow        // granted for a run that was undone, or for this one
	awaited *mtm.LockedRow                 // before the next run
	denied  []mtm.LockedRow                // to the last run, which is to skip them
	skips   map[mtm.TableName]mtm.LockMode // the tables in which any run has met such rows
	leave   func() bool                    // nil: no rows are occupied
	stuck   time.Time                      // since when each run has met only rows that were to be occupied
	tried   map[mtm.LockedRow]bool         // those of the last run
}

// Steps implements plan.Trial.
func (t *trial) Steps() (before, behind plan.Step) {
	if t.began.IsZero() {
		t.began, t.f.trial, t.kept, t.tried = time.Now(), t, map[claim]mtm.LockedRow{}, map[mtm.LockedRow]bool{}
	}
	return position.Noting(func(_ *plan.State, value string) {
			lsn, _ := pglogrepl.ParseLSN(value) // 0 stands for the whole transaction
			t.from.since = mtm.LSN(lsn)
		}), ownXID.Noting(func(_ *plan.State, value string) {
			t.from.xid, _ = strconv.ParseUint(value, 10, 64) // NULL is empty
		})
}

// Judge implements plan.Trial.
func (t *trial) Judge(ctx context.Context, c plan.Conn, run plan.Run) *mtm.Error {
	waits := t.vacate() || !t.hurried
	if t.denied = nil; t.from.xid == 0 || t.f.Sole.Alone(func() { t.f.putOff(t.from) }) {
		t.keepOnly(nil)
		return nil
	}
	var found locked
	var fresh bool // the run did not have all keys before it began
	var denied []mtm.LockedRow
	e := c.Await(ctx, plan.Wait{Run: func(ctx context.Context) (e *mtm.Error) {
		var err error
		if found, err = t.f.find(ctx, t.from, run == plan.Erring, false); err != nil {
			return wire.AsError(err)
		}
		fresh = slices.ContainsFunc(found.rows, func(row mtm.LockedRow) bool { return !t.has(row) })
		denied, e = t.try(ctx, found.rows)
		return e
	}})
	rows := found.rows
	for ; e == nil && run == plan.Last && len(denied) > 0; denied = denied[1:] {
		e = t.await(ctx, c, denied[0], !waits)
	}
	switch {
	case e != nil:
		return e
	case len(denied) > 0 && waits: // PostgreSQL would hold the rows before it, and no later ones
		t.awaited = &denied[0]
		t.keepOnly(rows[:slices.Index(rows, denied[0])])
		return plan.ErrAgain
	case len(denied) > 0:
		t.denied = denied
		t.keepOnly(rows)
		return plan.ErrAgain
	}
	if t.keepOnly(rows); run == plan.Erring && fresh && t.errors < maxErrors { // their holder may have committed since
		t.errors++
		return plan.ErrAgain
	}
	if run == plan.Rehearsal || run == plan.Erring {
		return nil
	}
	if !found.whole || len(t.kept) < len(rows) {
		c.Warn(warnUnheld)
	}
	t.f.mu.Lock()
	defer t.f.mu.Unlock()
	t.f.add(found, slices.DeleteFunc(rows, func(row mtm.LockedRow) bool { return !t.has(row) }))
	clear(t.kept)
	return nil
}

// Sure implements plan.Trial.
func (t *trial) Sure() bool { return t.f.Sole.Alone(func() {}) }

// try takes the keys of those rows that are not kept yet.
func (t *trial) try(ctx context.Context, rows []mtm.LockedRow) (denied []mtm.LockedRow, e *mtm.Error) {
	rows = slices.DeleteFunc(slices.Clone(rows), t.has)
	if len(rows) == 0 {
		return nil, nil
	}
	if e := t.f.Sole.Join(ctx); e != nil {
		return nil, e
	}
	granted, denied, e := t.f.Rows.Try(ctx, t.f.PID, rows)
	for _, row := range granted {
		t.kept[claimOf(row)] = row
	}
	return denied, e
}

func (t *trial) has(row mtm.LockedRow) bool {
	_, kept := t.kept[claimOf(row)]
	return kept
}

// keepOnly releases the keys that are kept for other rows than these.
func (t *trial) keepOnly(rows []mtm.LockedRow) {
	if len(t.kept) == 0 {
		return
	}
	kept := make(map[claim]mtm.LockedRow, len(rows))
	for _, row := range rows {
		if t.has(row) {
			kept[claimOf(row)] = row
			delete(t.kept, claimOf(row))
		}
	}
	t.release(slices.Collect(maps.Values(t.kept)))
	t.kept = kept
}

// release is for keys under which nothing was done.
func (t *trial) release(rows []mtm.LockedRow) {
	t.f.mu.Lock()
	defer t.f.mu.Unlock()
	if rows = slices.DeleteFunc(slices.Clone(rows), func(row mtm.LockedRow) bool { return t.f.held[claimOf(row)] }); len(rows) > 0 { // by Claim
		t.f.Rows.Release(t.f.PID, rows, mtm.GID{})
	}
}

// await takes the key of row. briefly: the statement does not want to wait.
func (t *trial) await(ctx context.Context, c plan.Conn, row mtm.LockedRow, briefly bool) *mtm.Error {
	if briefly {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, releaseLag, errHeld(row, "The statement cannot be run again without it."))
		defer cancel()
	}
	return patience.Await(ctx, c, patience.Wait{
		Detail: "It waited for " + row.Key.String() + " in the cluster.", Passed: time.Since(t.began),
		Run: func(ctx context.Context) *mtm.Error {
			e := t.f.Rows.Await(ctx, t.f.PID, row)
			if e == nil {
				t.kept[claimOf(row)] = row
			}
			return e
		},
	})
}

func errHeld(row mtm.LockedRow, why string) *mtm.Error {
	return mtm.Conflict(fmt.Sprintf("Another session holds or awaits %v. %s", row.Key, why))
}

// Prepare implements plan.Trial.
func (t *trial) Prepare(ctx context.Context, c plan.Conn) *mtm.Error {
	t.vacate()
	if row := t.awaited; row != nil {
		t.awaited = nil
		if e := t.await(ctx, c, *row, false); e != nil {
			return e
		}
	}
	pause, e := t.noteDenied()
	if e != nil || len(t.skips) == 0 {
		return e
	}
	if time.Since(t.began) < releaseLag { // the session's timeouts are hardly shorter
		return c.Await(ctx, plan.Wait{Run: func(ctx context.Context) *mtm.Error { return t.occupy(ctx, pause) }})
	}
	return patience.Await(ctx, c, patience.Wait{
		Detail: "Other sessions kept taking the rows that it had chosen.", Passed: time.Since(t.began),
		Run: func(ctx context.Context) *mtm.Error { return t.occupy(ctx, pause) },
	})
}

// noteDenied remembers the rows to skip. If the last run was to skip them all already, the next is due only after a pause.
func (t *trial) noteDenied() (pause time.Duration, e *mtm.Error) {
	if len(t.denied) == 0 {
		return 0, nil
	}
	if t.f.Busy.add(t.denied); t.skips == nil {
		t.skips = map[mtm.TableName]mtm.LockMode{}
	}
	progress := false
	for _, row := range t.denied {
		t.skips[row.Key.Table], progress = row.Mode, progress || !t.tried[row]
	}
	if progress || t.stuck.IsZero() {
		t.stuck = time.Now()
	}
	if time.Since(t.stuck) > stuckLimit {
		return 0, errHeld(t.denied[0], "It could not be skipped.")
	}
	return time.Since(t.stuck) / 10, nil
}

// occupy has the rows locked here that the last run was denied, and the busy ones of their tables that are still held.
func (t *trial) occupy(ctx context.Context, pause time.Duration) *mtm.Error {
	time.Sleep(pause)
	keys := map[mtm.LockKey]bool{}
	for _, row := range t.denied {
		keys[row.Key] = true
	}
	maps.DeleteFunc(t.tried, func(row mtm.LockedRow, _ bool) bool { return !keys[row.Key] }) // equal rows of a table without a key share one
	for _, row := range t.denied {
		t.tried[row] = true
	}
	rows := slices.DeleteFunc(t.f.Busy.of(t.skips), func(row mtm.LockedRow) bool { return t.tried[row] || t.has(row) || t.f.holds(row) })
	if len(rows) > 0 {
		free, held, e := t.f.Rows.Try(ctx, t.f.PID, rows)
		if e != nil {
			return e
		}
		t.release(free)
		t.f.Busy.remove(free)
		for _, row := range held {
			t.tried[row] = true
		}
	}
	if t.denied = nil; len(t.tried) == 0 {
		return nil
	}
	var err error
	t.leave, err = t.f.Rows.Occupy(ctx, t.f.PID, slices.Collect(maps.Keys(t.tried)))
	return wire.AsError(err)
}

// vacate ends the occupation, and reports whether the statement has waited for it: a clause of it does not skip.
func (t *trial) vacate() (blocked bool) {
	leave := t.leave
	t.leave = nil
	return leave != nil && leave()
}

// Abandon implements plan.Trial.
func (t *trial) Abandon(context.Context, plan.Conn) *mtm.Error {
	t.vacate()
	t.keepOnly(nil)
	return nil
}
