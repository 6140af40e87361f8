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

// A run asks for its rows only at its end. At the head of a queue, a quicker session of another node may have taken the row each time. So a
// statement that keeps losing goes first for a while: other nodes' statements wait before they take their first row of that table.

const (
	starvingRuns  = 3                      // futile ones in a row,
	starvingAfter = 100 * time.Millisecond // over so long
	// leadFactor times as long as it has been losing, a statement goes first at most. So each try lasts longer, up to MaxPrecedence.
	leadFactor = 4
	// MaxPrecedence is for how long a statement can have those of other nodes wait.
	MaxPrecedence = 30 * time.Second
)

// denial is how a run has been denied a row.
type denial uint8

const (
	notDenied denial = iota
	advancing        // it has the row that the trial has waited for last, if any, and waits for another
	futile           // it skips the row, or has no use for the one that was waited for
)

// hunger is the futile runs of a trial since the last that was advancing.
type hunger struct {
	latest denial
	at     mtm.LockedRow  // that was denied last
	waited *mtm.LockedRow // that was waited for last
	runs   int
	since  time.Time

	skipped map[mtm.LockKey]bool // the rows that it was to skip, while all are still held
	moving  bool                 // one of them, or one that it has waited for, is gone: its runs do not just learn what is held

	lead time.Duration // for which it has last gone first
	over chan struct{} // closed when that has ended; nil: it has not begun
	stop context.CancelFunc
}

// note is for a run that has locked rows, and is denied one. It may be called again for the same run.
func (h *hunger) note(rows []mtm.LockedRow, denied mtm.LockedRow, waits bool) {
	h.latest, h.at = futile, denied
	if waits && (h.waited == nil || slices.ContainsFunc(rows, func(row mtm.LockedRow) bool { return row.Key == h.waited.Key })) {
		h.latest = advancing
	}
}

// skips notes the rows that were denied, and all that are still held against the statement.
func (h *hunger) skips(denied []mtm.LockedRow, held map[mtm.LockedRow]bool) {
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

// count ends the latest run.
func (h *hunger) count() {
	switch h.latest {
	case notDenied:
	case advancing:
		h.end()
		*h = hunger{}
	case futile:
		h.moving = h.moving || h.waited != nil
		if h.runs++; h.runs == 1 {
			h.since = time.Now()
		}
	}
	h.latest = notDenied
}

func (h *hunger) leads() bool {
	select {
	case <-h.over:
		return false
	default:
		return h.over != nil
	}
}

// goFirst precedes a repetition. It fails if the longest lead was in vain.
func (h *hunger) goFirst(sole SoleLocker, pid int32) *mtm.Error {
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

// end lets the other nodes go on.
func (h *hunger) end() {
	if h.over != nil {
		h.stop()
		<-h.over
	}
}

// Precedence is a statement of another node that goes first at a table.
type Precedence struct {
	Of    mtm.LockOwner
	Table mtm.LockKey
	Over  <-chan struct{} // closed at its end
}

// preceded reports whether the run is to be repeated after such a statement. A statement waits for one at most, and not if it has keys of
// that table, which that one may be waiting for.
func (t *trial) preceded(rows []mtm.LockedRow) bool {
	if t.behind != nil || t.hunger.leads() {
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

// hasKey reports whether the transaction has one that matches.
func (t *trial) hasKey(matches func(mtm.LockKey) bool) bool {
	t.f.mu.Lock()
	defer t.f.mu.Unlock()
	return slices.ContainsFunc(slices.AppendSeq(slices.Collect(maps.Keys(t.kept)), maps.Keys(t.f.held)), func(c claim) bool { return matches(c.key) })
}

// Behind is the statement that the session waits for; nil: there is none. Any goroutine may call it.
func (f *Feature) Behind() *Precedence { return f.behind.Load() }

// letPass waits for that statement, if it has not ended.
func (t *trial) letPass(ctx context.Context, c plan.Conn) *mtm.Error {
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
