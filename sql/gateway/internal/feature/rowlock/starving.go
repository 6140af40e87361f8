package rowlock

import (
	"context"
	"maps"
	"slices"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/patience"
	"mtm/sql/gateway/internal/plan"
)

// A statement asks for its cluster-wide row locks only after it has run. At the head of a queue table, a quicker session of another node may
// take the row first every time. Therefore a statement that keeps losing gets priority for a while: other nodes' statements wait before they
// take their first row of that table.

const (
	// starvingRuns is how many executions of a locking statement must lose their rows to other sessions, without progress, before the statement may
	// make other nodes' statements wait for it. A row is lost if another session gets its cluster-wide lock first.
	starvingRuns = 3
	// starvingAfter is how long a locking statement must have been losing its rows to other sessions before it may get priority over other nodes.
	starvingAfter = 100 * time.Millisecond
	// leadFactor sizes the head start of a SELECT FOR UPDATE that keeps losing its rows to other nodes: their statements wait for up to this many
	// times as long as it has been losing. If it still loses, the next wait is therefore longer, up to MaxPrecedence.
	leadFactor = 4
)

// denial classifies an execution of a statement such as SELECT FOR UPDATE by whether it was denied a cluster-wide row lock, and if so, whether it
// made progress: it got the row that it had last waited for, and is now stopped by another.
type denial uint8

const (
	notDenied denial = iota
	// advancing means that the statement must wait for a row that another session holds, but got the row that it last waited for, if any. It is
	// making progress, so other nodes' statements need not be held back for it.
	advancing
	// futile means that a run of a statement such as SELECT FOR UPDATE came no closer to having all its rows: it must skip a row that another session
	// holds, or it must wait again and the row that it last waited for no longer matches. After several such runs, other nodes must wait for it.
	futile
)

// starvation counts how often a locking statement has been repeated without progress because other sessions took its rows. If the statement keeps
// losing rows, starvation gives it priority over the statements of other nodes.
type starvation struct {
	latest denial
	// at is the last row whose cluster-wide lock the statement was denied. If it keeps losing rows to quicker sessions, other nodes' statements are
	// made to wait before they lock rows of this row's table.
	at mtm.LockedRow
	// waited is the last row for whose cluster-wide lock the statement has waited, or nil. If the rerun locks that row, the statement is making
	// progress.
	waited *mtm.LockedRow
	runs   int
	since  time.Time

	// skipped has the rows that a SKIP LOCKED statement had to skip. If one becomes free, other sessions are working through the rows ahead of the
	// statement, and may have to be held back for it. skipped is not updated after that.
	skipped map[mtm.LockKey]bool
	// moving is set once a row that the statement skipped has been released, or one that it waited for no longer matches its query. Other sessions
	// are then working through the rows, as in a job queue, and keep locking the next one first. Rows that just stay locked do not set it.
	moving bool

	// lead is how long other nodes' statements were last told to wait, so that this one could lock its rows first. If it has reached MaxPrecedence
	// and the statement still loses its rows, the statement fails.
	lead time.Duration
	// over is closed when this statement's head start ends: the time in which other nodes' statements must wait before they lock rows of its table.
	// It is nil if the statement has had none.
	over chan struct{}
	stop context.CancelFunc
}

// note records that an execution locked rows in PostgreSQL, but was refused the cluster-wide lock on one of them, denied. If it got the row that it
// last waited for, if any, and will now wait for denied, it is collecting its rows one by one, and other nodes need not be held back for it. waits is
// false for SKIP LOCKED and NOWAIT. note may be called again for the same execution.
func (h *starvation) note(rows []mtm.LockedRow, denied mtm.LockedRow, waits bool) {
	h.latest, h.at = futile, denied
	if waits && (h.waited == nil || slices.ContainsFunc(rows, func(row mtm.LockedRow) bool { return row.Key == h.waited.Key })) {
		h.latest = advancing
	}
}

// skips records the rows that a SKIP LOCKED statement has just had to skip (denied). held has the rows that other sessions still hold. If a skipped
// row is free again, those sessions take new rows faster than the statement is rerun; skips then sets moving, which allows holding them back.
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

// count is called before a statement such as SELECT FOR UPDATE is rerun, and counts the consecutive runs in which other sessions took its rows first.
// A high count makes other nodes' statements wait for this one. A run that got the row that it had waited for resets the count, and ends that wait.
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

// goFirst is called before a statement is rerun because another session held one of its rows. If others keep taking new rows ahead of it, goFirst
// makes other nodes' statements wait before they lock rows of that table, for longer each time. It returns an error if the statement still loses
// after they have waited for MaxPrecedence.
func (h *starvation) goFirst(peers api.RowPeers, pid int32) *mtm.Error {
	if h.runs < starvingRuns || time.Since(h.since) < starvingAfter || !h.moving || h.leads() {
		return nil
	}
	if h.lead == api.MaxPrecedence {
		return errHeld(h.at, "Other nodes kept taking the rows that the statement had chosen.")
	}
	h.end()
	h.lead = min(leadFactor*time.Since(h.since), api.MaxPrecedence)
	ctx, stop := context.WithTimeout(context.Background(), h.lead)
	at, over := h.at, make(chan struct{})
	h.over, h.stop = over, stop
	go func() {
		defer close(over)
		peers.GoFirst(ctx, pid, at)
		<-ctx.Done()
	}()
	return nil
}

// end lets other nodes' statements lock rows of the table again, if they were being held back because they kept taking this statement's rows first.
func (h *starvation) end() {
	if h.over != nil {
		h.stop()
		<-h.over
	}
}

// preceded reports whether this execution of a statement such as SELECT FOR UPDATE must be undone, to let a starving statement of another node lock
// rows of the same table first. A statement starves if other sessions keep locking its chosen rows before it does. t yields at most once, and not if
// it holds cluster-wide locks in that table, because the other statement may be waiting for those.
func (t *trial) preceded(rows []mtm.LockedRow) bool {
	if t.behind != nil || t.starvation.leads() {
		return false
	}
	for _, p := range t.f.Peers.Precedences() {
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
func (f *Feature) Behind() *api.Precedence { return f.behind.Load() }

// awaitPrecedence waits while t.behind, a starving statement of another node, has the right to lock rows of the table before this statement does. It
// returns at once if there is no such statement.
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
