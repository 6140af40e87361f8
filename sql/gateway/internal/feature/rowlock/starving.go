package rowlock

import (
	"context"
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
	// leadFactor times as long as it has been losing, a statement goes first at most. So each try lasts longer, up to mtm.MaxPrecedence.
	leadFactor = 4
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

// count ends the latest run.
func (h *hunger) count() {
	switch h.latest {
	case notDenied:
	case advancing:
		h.end()
		*h = hunger{}
	case futile:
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
func (h *hunger) goFirst(sole SoleLocker) *mtm.Error {
	if h.count(); h.runs < starvingRuns || time.Since(h.since) < starvingAfter || h.leads() {
		return nil
	}
	if h.lead == mtm.MaxPrecedence {
		return errHeld(h.at, "Other nodes kept taking the rows that the statement had chosen.")
	}
	h.end()
	h.lead = min(leadFactor*time.Since(h.since), mtm.MaxPrecedence)
	ctx, stop := context.WithTimeout(context.Background(), h.lead)
	at, over := h.at, make(chan struct{})
	h.over, h.stop = over, stop
	go func() {
		defer close(over)
		sole.GoFirst(ctx, at)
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

// preceded reports whether the run is to be repeated after a statement that goes first. A statement waits for one such at most, and not
// if it has keys, which that one may be waiting for.
func (t *trial) preceded(rows []mtm.LockedRow) bool {
	if t.behind != nil || t.hunger.leads() || len(t.kept) > 0 || t.f.holding.Load() {
		return false
	}
	t.behind = t.f.Sole.Preceded(rows)
	return t.behind != nil
}

// letPass waits for that statement, if it has not ended.
func (t *trial) letPass(ctx context.Context, c plan.Conn) *mtm.Error {
	if t.behind == nil {
		return nil
	}
	select {
	case <-t.behind:
		return nil
	default:
	}
	return patience.Await(ctx, c, patience.Wait{
		Detail: "It waited for a locking statement of another node, which had lost its rows several times.", Passed: t.run.passed(),
		Run: func(ctx context.Context) *mtm.Error {
			select {
			case <-t.behind:
			case <-ctx.Done():
			}
			return nil
		},
	})
}
