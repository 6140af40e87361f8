package rowlock

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"mtm/coordinator/turns"
	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/patience"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
)

const (
	// releaseLag is how long a statement with SKIP LOCKED or NOWAIT waits for a cluster-wide row lock, if the gateway cannot undo and rerun the
	// statement to make it skip the row. The lock may be about to be free: its holder releases it only just after PostgreSQL has released the row.
	releaseLag = 250 * time.Millisecond
	// maxErrors limits how often a statement such as SELECT FOR UPDATE is rerun after an error. It gets its cluster-wide row locks only after it has
	// run, so the error may come from a row that another node had changed meanwhile.
	maxErrors = 5
)

var (
	warnUnheld = &mtm.Error{
		Code: "01000", Msg: "some rows are locked only on this node until the transaction commits",
		Detail: fmt.Sprintf("Other nodes wait for up to %d rows of a transaction, and not for those of a table whose definition is about to change.", mtm.MaxLockedRows),
		Hint:   "If another node locks them too, one of the transactions fails with 40001.",
	}
)

// trial implements plan.Trial for one statement: it has the statement repeated until a run gets all its cluster-wide row
// locks.
type trial struct {
	f            *Feature
	state        *plan.State   // only Steps may read it
	turn         turns.Verdict // under which the latest run began
	locks        bool          // the statement may run a locking clause
	skipsOrFails bool          // the statement may have SKIP LOCKED or NOWAIT
	claimsJob    bool          // so that its client is likely to work on that next
	weakest      mtm.LockMode  // the weakest mode among the locking clauses of its own text; 0: it has none
	// errors counts how often the statement, such as SELECT FOR UPDATE, failed with an error and was run again. The error may be due to an outdated
	// row: another node may have changed the row before the statement got its cluster-wide lock.
	errors int
	run    run // the latest execution of the statement, which is undone and rerun if it hits another node's row lock

	// kept has the cluster-wide row locks granted to the statement so far. They survive when it is undone and rerun because another was denied, and
	// pass to the transaction once a run has all that it needs.
	kept map[claim]mtm.LockedRow
	// neededNewLocks is set if the latest execution locked a row in PostgreSQL before it had the row's cluster-wide lock. It may then have read an
	// outdated row, so it is rerun if it has failed with an error.
	neededNewLocks bool
	// awaited is a row that another session holds cluster-wide. The statement waits for that lock before it is executed again. It is
	// nil if there is none.
	awaited    *mtm.LockedRow
	skip       skipping
	starvation starvation
	// behind is the statement of another node for which this one waits or has waited, or nil. Quicker sessions kept locking that statement's rows
	// first, so it has priority on the table. A statement gives way like this at most once.
	behind *api.Precedence
}

// Steps implements plan.Trial.
func (t *trial) Steps() (before, behind plan.Step) {
	if t.run.first.IsZero() {
		t.f.trial, t.kept = t, map[claim]mtm.LockedRow{}
	}
	t.turn = t.state.Turn
	t.f.inTrial.Store(true)
	t.f.holding.Store(true)
	t.f.screens.begin(t)
	return t.run.steps()
}

// Judge implements plan.Trial.
func (t *trial) Judge(ctx context.Context, c plan.Conn, run plan.Run) *mtm.Error {
	t.f.screens.judging(api.RowsUndecided)
	e := t.judge(ctx, c, run)
	if e == nil {
		t.f.screens.end()
	}
	if e == nil && run != plan.Rehearsal {
		t.starvation.end()
		t.f.inTrial.Store(false)
	}
	if e == nil && run != plan.Rehearsal && t.claimsJob {
		t.f.Turn().Pauses(uint32(t.f.PID))
	}
	return e
}

func (t *trial) judge(ctx context.Context, c plan.Conn, run plan.Run) *mtm.Error {
	waits := t.waits()
	from := logMark{xid: t.run.xid, at: t.run.from, weakest: t.weakest}
	if t.awaited, t.skip.denied = nil, nil; from.xid == 0 || t.Sure() {
		t.keepOnly(nil)
		return nil
	}
	var found locked
	var denied []mtm.LockedRow
	e := c.Await(ctx, plan.Wait{Run: func(ctx context.Context) (e *mtm.Error) {
		var err error
		if found, err = t.f.find(ctx, from, run == plan.Erring); err != nil {
			return wire.AsError(err)
		}
		if run != plan.Last && t.preceded(found.rows) {
			return plan.ErrAgain
		}
		denied, e = t.try(ctx, found.rows)
		return e
	}})
	rows := found.rows
	for ; e == nil && run == plan.Last && len(denied) > 0; denied = denied[1:] {
		t.f.screens.judging(api.RowsIntruding)
		e = t.await(ctx, c, denied[0], !waits)
	}
	if e != nil {
		return e
	}
	if len(denied) > 0 {
		t.planRetry(ctx, rows, denied, waits)
		return plan.ErrAgain
	}
	// A statement that failed with an error is repeated if it got any cluster-wide row lock only after it had run. Another node may have held that
	// lock and changed the row since the statement read it, so the error may be due to outdated data. The repeat runs with the locks already held.
	if t.keepOnly(rows); run == plan.Erring && t.neededNewLocks && t.errors < maxErrors {
		t.errors++
		return plan.ErrAgain
	}
	if run == plan.Rehearsal || run == plan.Erring {
		return nil
	}
	if t.weakest != 0 && (!found.whole || len(t.kept) < len(rows)) {
		c.Warn(warnUnheld)
	}
	if t.locks && len(rows) > 0 && (t.turn.Blind || t.turn.Standing == turns.Overdue || t.turn.Standing == turns.Unavailable) {
		t.f.unsure.Store(true)
	}
	t.f.mu.Lock()
	defer t.f.mu.Unlock()
	t.f.add(found, slices.DeleteFunc(rows, func(row mtm.LockedRow) bool { return !t.has(row) }))
	if t.weakest != 0 {
		t.f.claimed = logMark{xid: from.xid, at: t.run.to, weakest: t.weakest}
	}
	clear(t.kept)
	return nil
}

// planRetry prepares to repeat a statement that locked rows in PostgreSQL, but did not get the cluster-wide locks on those in denied. The next
// execution waits for the first denied row, or, if waits is false (SKIP LOCKED, NOWAIT), skips them all.
func (t *trial) planRetry(ctx context.Context, rows, denied []mtm.LockedRow, waits bool) {
	// The statement will wait for the first denied row. On a single server it would then hold only the rows that precede that row in locking order,
	// so only those keep their cluster-wide locks.
	if t.starvation.note(rows, denied[0], waits); waits {
		t.awaited, rows = &denied[0], rows[:slices.Index(rows, denied[0])]
	} else {
		t.skip.denied = denied
	}
	if !t.queues() {
		t.keepOnly(nil)
		return
	}
	// Writers that take no keys must not pass the statement, which may be without the turn until its next run.
	marks := map[mtm.LockedRow]bool{}
	for _, row := range append(slices.Clone(rows), denied[0]) {
		key := mtm.MarkKey(row.Key.Table.Name, mtm.MarkQueue)
		key.Database = row.Key.Database
		marks[mtm.LockedRow{Key: key, Mode: mtm.MarkMode}] = true
	}
	_, _ = t.try(ctx, slices.Collect(maps.Keys(marks))) // the wait that follows reports an error
	t.keepOnly(slices.AppendSeq(slices.Clone(rows), maps.Keys(marks)))
}

// queues reports whether the statement keeps its place among the waiters for a row. One that only waits behind other waiters does not, or the
// marks on a hot row's table would never go.
func (t *trial) queues() bool {
	return t.turn.Marked >= mtm.MarkRows || t.turn.Standing != turns.Alone || !t.f.Peers.Upgraded()
}

// Sure implements plan.Trial.
func (t *trial) Sure() bool {
	return t.turn.Standing == turns.Alone && t.turn.Marked == 0 && t.f.Turn().Standing(uint32(t.f.PID)) == turns.Alone && t.f.Peers.Upgraded()
}

// try asks for the cluster-wide locks on those of rows that the statement has not been granted yet, without waiting for their holders. It returns the
// rows that other sessions hold or await.
func (t *trial) try(ctx context.Context, rows []mtm.LockedRow) (denied []mtm.LockedRow, e *mtm.Error) {
	rows = slices.DeleteFunc(slices.Clone(rows), t.has)
	if len(rows) == 0 {
		return nil, nil
	}
	t.neededNewLocks = true
	if e := t.f.Peers.Join(ctx); e != nil {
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

// keepOnly releases the statement's cluster-wide row locks that are not in the list rows. They are left over from runs that were undone, and would
// block other sessions needlessly.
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

// release releases cluster-wide row locks under which the transaction has changed nothing, so that their next holder need not wait for any
// commit.
func (t *trial) release(rows []mtm.LockedRow) {
	t.f.mu.Lock()
	defer t.f.mu.Unlock()
	// Only this statement's own cluster-wide locks are released. Those in f.held belong to earlier statements, and last until the transaction ends.
	// They may have been put off, and taken only just now (TakeKeys).
	if rows = slices.DeleteFunc(slices.Clone(rows), func(row mtm.LockedRow) bool { return t.f.held[claimOf(row)] }); len(rows) > 0 {
		t.f.Rows.Release(t.f.PID, rows, mtm.GID{})
	}
}

// await waits for the cluster-wide lock on row. With briefly, which is for SKIP LOCKED and NOWAIT, it fails after releaseLag.
func (t *trial) await(ctx context.Context, c plan.Conn, row mtm.LockedRow, briefly bool) *mtm.Error {
	if briefly {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, releaseLag, errHeld(row, "The statement cannot be run again without it."))
		defer cancel()
	}
	return patience.Await(ctx, c, patience.Wait{
		Detail: "It waited for " + row.Key.String() + " in the cluster.", Passed: t.run.passed(),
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
	t.f.screens.end()
	t.neededNewLocks, t.skip.blocked = false, false
	if t.vacate(); t.run.overdue() {
		return plan.Timeout("statement", "It was run several times, because other nodes held its rows.")
	}
	t.starvation.count()
	if e := t.starvation.goFirst(t.f.Peers, t.f.PID); e != nil {
		return e
	}
	if e := t.awaitPrecedence(ctx, c); e != nil {
		return e
	}
	if row := t.awaited; row != nil {
		t.awaited, t.starvation.waited = nil, row
		if e := t.await(ctx, c, *row, false); e != nil {
			return e
		}
		if !t.queues() {
			t.keepOnly(nil)
		}
	}
	pause, e := t.noteDenied()
	if e != nil || len(t.skip.tables) == 0 {
		return e
	}
	// A wait this early in the statement ignores lock_timeout and statement_timeout. They are hardly ever so short, and reading them costs a query.
	if t.run.passed() < releaseLag {
		return c.Await(ctx, plan.Wait{Run: func(ctx context.Context) *mtm.Error { return t.occupy(ctx, pause) }})
	}
	return patience.Await(ctx, c, patience.Wait{
		Detail: "Other sessions kept taking the rows that it had chosen.", Passed: t.run.passed(),
		Run: func(ctx context.Context) *mtm.Error { return t.occupy(ctx, pause) },
	})
}

// Abandon implements plan.Trial.
func (t *trial) Abandon(context.Context, plan.Conn) *mtm.Error {
	defer t.f.inTrial.Store(false)
	t.f.screens.end()
	t.starvation.end()
	t.vacate()
	t.keepOnly(nil)
	return nil
}
