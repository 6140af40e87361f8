package engine

import (
	"context"
	"fmt"
	"time"

	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
)

// nextStepByPhase describes what a commit waits for, keyed by the last phase that the commit has completed.
var nextStepByPhase = map[string]string{
	"":            "logical decoding on this node",
	"capture":     "the votes of the other nodes",
	"votes":       "a majority to accept it",
	"precommit":   "its outcome to be applied on this node",
	"commit_here": "the other nodes to commit it",
}

// waitsFor describes, for messages, the protocol step that commit c is waiting for.
func (g *gate) waitsFor(c *commit) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return nextStepByPhase[c.reached]
}

// openCommitLimit is how long the COMMIT of a transaction that cannot be prepared, and so stays open in its session while the cluster decides it,
// may keep this node's other commits waiting. They wait because they may have seen its rows, and must be decided after it. That COMMIT can be slow,
// since it waits for the foreign servers that the transaction has read from.
const openCommitLimit = 5 * time.Second

// limitOpenCommit watches the COMMIT of gid, a transaction that cannot be prepared and so stayed open in its session while the cluster decided it.
// It has the COMMIT cancelled once that has kept another commit waiting for openCommitLimit. The replicated rows are committed all the same,
// because this node then applies them again from its journal.
func (g *gate) limitOpenCommit(gid mtm.GID) {
	h := &g.holds
	time.AfterFunc(time.Second, func() {
		h.mu.Lock()
		xid, running := h.xids[gid]
		h.mu.Unlock()
		if !running {
			return
		}
		if g.othersWait(gid) {
			h.noteOverdue(gid)
			select {
			case h.overdue <- goneTxn{gid, xid}:
			default: // The channel is full. The next check, in a second, tries again.
			}
		}
		g.limitOpenCommit(gid)
	})
}

func (h *holds) noteOverdue(gid mtm.GID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, running := h.xids[gid]; running && h.since[gid].IsZero() {
		h.since[gid] = time.Now()
	}
}

// stuck returns an error if a COMMIT that was cancelled for holding up this node's other commits has not ended within openCommitLimit. Its backend is
// then frozen, and this node cannot commit.
func (h *holds) stuck() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for gid, since := range h.since {
		if time.Since(since) > openCommitLimit {
			return fmt.Errorf("the backend that commits %v (transaction id %d) ignores a cancel request: resume or terminate it", gid, h.xids[gid])
		}
	}
	return nil
}

// othersWait reports whether another commit has been stalled since its decoding for more than openCommitLimit. It may have seen the rows of gid, which
// could not be prepared, and so have to wait for gid's slow COMMIT. The caller then cancels that, and gid's rows are applied from the journal.
func (g *gate) othersWait(gid mtm.GID) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for other, c := range g.waiting {
		if other != gid && c.reached == "capture" && !c.last.IsZero() && time.Since(c.last) > openCommitLimit {
			return true
		}
	}
	return false
}

// questionLimit is the timeout for one of the engine's own queries in PostgreSQL, such as for the outcome of a lost session, or to
// cancel a COMMIT.
const questionLimit = 10 * time.Second

// cancelOverdue cancels each slow COMMIT of a transaction that could not be prepared, once it holds up other commits (limitOpenCommit). The
// transaction's replicated rows are then applied from the journal instead. cancelOverdue runs until ctx ends.
func (e *Engine) cancelOverdue(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case t := <-e.gate.holds.overdue:
			err := e.cancelTransaction(ctx, t.xid)
			e.cfg.Log.Warn("cancelling a COMMIT that keeps the other commits of this node waiting", "gid", t.gid.String(), logkey.Error, err)
		}
	}
}

func (e *Engine) cancelTransaction(ctx context.Context, xid uint64) error {
	ctx, cancel := context.WithTimeout(ctx, questionLimit)
	defer cancel()
	conn, err := e.cfg.Connect(ctx, pgpool.Cancel)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	_, err = conn.Exec(ctx, "SELECT pg_catalog.pg_cancel_backend(pid) FROM pg_catalog.pg_stat_activity WHERE backend_xid = $1::int8::text::xid8::xid", xid)
	return err
}
