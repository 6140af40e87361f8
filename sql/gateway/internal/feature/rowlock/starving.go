package rowlock

import (
	"context"
	"maps"
	"slices"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/patience"
	"mtm/sql/gateway/internal/plan"
)

// A statement asks for its cluster-wide row locks only after it has run. At the head of a queue table, a quicker session of another node may
// take the row first every time. Therefore a statement that keeps losing gets priority for a while: other nodes' statements wait before they
// take their first row of that table.

const (
	// starvingRuns is how many executions of a locking statement must lose their rows to other sessions, without progress, before the statement may
	// get priority over those of other nodes.
	starvingRuns = 3
	// starvingAfter is how long a locking statement must have been losing its rows to other sessions before it may get priority over other nodes.
	starvingAfter = 100 * time.Millisecond
	// leadFactor sets how long a statement that keeps losing rows gets priority over other nodes: at most this many times as long as it has been
	// losing. Each period of priority is therefore longer than the last, up to MaxPrecedence.
	leadFactor = 4
	// MaxPrecedence is the longest time for which one statement's priority can make the locking statements of other nodes wait.
	MaxPrecedence = 30 * time.Second
)

// denial classifies an execution of a locking statement by whether it was denied a cluster-wide row lock, and if so, whether it still made progress.
type denial uint8

const (
	notDenied denial = iota
	// advancing means that a statement's execution was denied a row lock but made progress: it locked the row that the statement last waited for, if
	// any, and now waits for another.
	advancing
	// futile means that a statement's execution was denied a row lock and made no progress: it must skip that row, or it no longer selected the row
	// that the statement had waited for.
	futile
)

// starvation counts how often a locking statement has been repeated without progress because other sessions took its rows. If the statement keeps
// losing rows, starvation gives it priority over the statements of other nodes.
type starvation struct {
	latest denial
	// at is the last row whose cluster-wide lock the statement was denied. If the statement gets priority, it gets it on this row's table.
	at mtm.LockedRow
	// waited is the last row for whose cluster-wide lock the statement has waited, or nil.
	waited *mtm.LockedRow
	runs   int
	since  time.Time

	// skipped has the rows that a SKIP LOCKED statement had to skip because other sessions held them. It serves to notice when one of them is
	// released, and is not updated after that.
	skipped map[mtm.LockKey]bool
	// moving is set once a row that the statement skipped has been released, or one that it waited for is no longer selected. The statement is then
	// losing races against other sessions, and not just discovering which rows are locked.
	moving bool

	// lead is the time limit of the latest period in which the statement had priority over other nodes' locking statements.
	lead time.Duration
	// over is closed when the statement's priority over other nodes' locking statements has ended. It is nil if the statement has had no priority.
	over chan struct{}
	stop context.CancelFunc
}

// note records that an execution of the statement locked rows in PostgreSQL, but did not get the cluster-wide lock on the row denied, and decides
// whether the execution made progress. waits is false for SKIP LOCKED and NOWAIT. note may be called again for the same execution.
func (h *starvation) note(rows []mtm.LockedRow, denied mtm.LockedRow, waits bool) {
	h.latest, h.at = futile, denied
	if waits && (h.waited == nil || slices.ContainsFunc(rows, func(row mtm.LockedRow) bool { return row.Key == h.waited.Key })) {
		h.latest = advancing
	}
}

// skips records the rows, denied, that a SKIP LOCKED statement must skip. held has the rows that other sessions still hold. If a row that was skipped
// earlier is no longer among them, skips notes that the statement is losing races for rows (moving).
func (h *starvation) skips(denied []mtm.LockedRow, held map[mtm.LockedRow]bool) {
	if h.moving {
		return
	}
	if h.skipped == nil {
		h.skipped = map[mtm.LockKey]bool{}
	}
	for _, row := range denied {
		h.skipped[row.Key] = true
	}
	gone := maps.Clone(h.skipped)
	for row := range held {
		delete(gone, row.Key)
	}
	h.moving = len(gone) > 0
}

// count is called before a locking statement is repeated. If the last execution made progress, count resets the record of lost rows and ends any
// priority over other nodes. If it lost its row without progress, count adds it to the record.
func (h *starvation) count() {
	switch h.latest {
	case notDenied:
	case advancing:
		h.end()
		*h = starvation{}
	case futile:
		h.moving = h.moving || h.waited != nil
		if h.runs++; h.runs == 1 {
			h.since = time.Now()
		}
	}
	h.latest = notDenied
}

func (h *starvation) leads() bool {
	select {
	case <-h.over:
		return false
	default:
		return h.over != nil
	}
}

// goFirst is called before the statement is repeated, and gives it priority over other nodes if it is starving. It returns an error if even a
// period of MaxPrecedence did not help.
func (h *starvation) goFirst(sole SoleLocker, pid int32) *mtm.Error {
	if h.runs < starvingRuns || time.Since(h.since) < starvingAfter || !h.moving || h.leads() {
		return nil
	}
	if h.lead == MaxPrecedence {
		return errHeld(h.at, "Other nodes kept taking the rows that the statement had chosen.")
	}
	h.end()
	h.lead = min(leadFactor*time.Since(h.since), MaxPrecedence)
	ctx, stop := context.WithTimeout(context.Background(), h.lead)
	at, over := h.at, make(chan struct{})
	h.over, h.stop = over, stop
	go func() {
		defer close(over)
		sole.GoFirst(ctx, pid, at)
		<-ctx.Done()
	}()
	return nil
}

// end ends the statement's priority, if it has any, so that the statements of other nodes continue.
func (h *starvation) end() {
	if h.over != nil {
		h.stop()
		<-h.over
	}
}

// Precedence describes another node's locking statement that has priority on a table, because it kept losing its rows to other sessions.
type Precedence struct {
	Of    mtm.LockOwner
	Table mtm.LockKey
	Over  <-chan struct{} // closed when the priority ends
}

// preceded reports whether this execution of a locking statement must be undone, to yield to another node's statement that kept losing its rows and
// now has priority on the table of one of rows. A statement yields at most once. It does not yield if it holds cluster-wide locks in that table,
// because the other statement may be waiting for those.
func (t *trial) preceded(rows []mtm.LockedRow) bool {
	if t.behind != nil || t.starvation.leads() {
		return false
	}
	for _, p := range t.f.Sole.Precedences() {
		at := func(key mtm.LockKey) bool { return key.Table == p.Table.Table && key.Database == p.Table.Database }
		if slices.ContainsFunc(rows, func(row mtm.LockedRow) bool { return at(row.Key) }) && !t.hasKey(at) {
			t.behind = &p
			return true
		}
	}
	return false
}

// hasKey reports whether the transaction holds a cluster-wide row lock whose key matches.
func (t *trial) hasKey(matches func(mtm.LockKey) bool) bool {
	t.f.mu.Lock()
	defer t.f.mu.Unlock()
	return slices.ContainsFunc(slices.AppendSeq(slices.Collect(maps.Keys(t.kept)), maps.Keys(t.f.held)), func(c claim) bool { return matches(c.key) })
}

// Behind returns the locking statement of another node that the session is waiting for, or nil. That statement has priority on a table, because it
// kept losing its rows to other sessions. Any goroutine may call Behind.
func (f *Feature) Behind() *Precedence { return f.behind.Load() }

// awaitPrecedence waits until the priority of t.behind, another node's statement, has ended. It returns at once if there is no such statement.
func (t *trial) awaitPrecedence(ctx context.Context, c plan.Conn) *mtm.Error {
	if t.behind == nil {
		return nil
	}
	select {
	case <-t.behind.Over:
		return nil
	default:
	}
	t.f.behind.Store(t.behind)
	defer t.f.behind.Store(nil)
	return patience.Await(ctx, c, patience.Wait{
		Detail: "It waited for a locking statement of another node, which had lost its rows several times.", Passed: t.run.passed(),
		Run: func(ctx context.Context) *mtm.Error {
			select {
			case <-t.behind.Over:
			case <-ctx.Done():
			}
			return nil
		},
	})
}
