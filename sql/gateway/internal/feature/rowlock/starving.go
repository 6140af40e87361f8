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
	starvingRuns  = 3                      // the consecutive futile runs after which a statement may get priority
	starvingAfter = 100 * time.Millisecond // how long those runs must have lasted in all
	// leadFactor times the time for which a statement has been losing is how long its priority lasts at most. Each period of priority is
	// therefore longer than the last, up to MaxPrecedence.
	leadFactor = 4
	// MaxPrecedence is the longest time for which one statement's priority can make the locking statements of other nodes wait.
	MaxPrecedence = 30 * time.Second
)

// denial says whether a run of a statement made progress although it was denied a cluster-wide row lock.
type denial uint8

const (
	notDenied denial = iota
	advancing        // the run used the row that the statement last waited for, if any, and now waits for another
	futile           // the run skips the denied row, or did not use the row that the statement waited for
)

// starvation tracks a statement's futile runs since it last made progress, and gives the statement priority over other nodes if it keeps losing
// rows.
type starvation struct {
	latest denial
	at     mtm.LockedRow  // the row that was denied last
	waited *mtm.LockedRow // the row that the statement waited for last
	runs   int
	since  time.Time

	skipped map[mtm.LockKey]bool // the rows that the statement had to skip; not updated once moving is set
	// moving is set once a row that the statement skipped or waited for is gone. The runs are then losing races, and not just discovering which
	// rows are locked.
	moving bool

	lead time.Duration // the length of the statement's latest period of priority
	over chan struct{} // closed when that period has ended; nil if none has begun
	stop context.CancelFunc
}

// note records that a run locked rows in PostgreSQL, and was denied the cluster-wide lock on denied. It may be called again for the same run.
func (h *starvation) note(rows []mtm.LockedRow, denied mtm.LockedRow, waits bool) {
	h.latest, h.at = futile, denied
	if waits && (h.waited == nil || slices.ContainsFunc(rows, func(row mtm.LockedRow) bool { return row.Key == h.waited.Key })) {
		h.latest = advancing
	}
}

// skips records the denied rows that the statement must skip, and sets moving if a row that it skipped is no longer among those that others
// hold.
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

// count accounts for the latest run: progress resets h and ends any priority, and a futile run is counted.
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

// preceded reports whether the run must be repeated after another node's statement that has priority on a table of rows. A statement waits for
// at most one such statement. It does not wait if it holds cluster-wide locks in that table, because the other statement may be waiting for
// those.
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

// Behind returns the other node's statement with priority that the session is waiting for, or nil. Any goroutine may call it.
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
