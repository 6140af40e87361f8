package engine

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"mtm/coordinator"
	"mtm/daemon/fault"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/process/retry"
	"mtm/logrep/nodestate"
	"mtm/sql/gateway/api"
)

var taskOutcome = retry.Task{
	Failure: "could not yet determine the outcome of a transaction whose session was lost", Level: slog.LevelWarn, Slow: true,
	Hint: retry.SeePostgres,
}

// This file is about transactions that PostgreSQL cannot prepare: client sessions hold them open, and the brain tells them
// how to end.

// holds knows which sessions hold what.
type holds struct {
	mu      sync.Mutex
	obey    map[mtm.GID]func(api.Order)
	gone    []goneTxn             // whose sessions were lost: PostgreSQL is to be asked
	more    chan struct{}         // gone is not empty
	ending  map[mtm.GID]bool      // their sessions were told to end them
	xids    map[mtm.GID]uint64    // of those in obey
	overdue chan goneTxn          // whose COMMIT is to be cancelled
	since   map[mtm.GID]time.Time // when it was first found to be
	catalog atomic.Pointer[nodestate.Catalog]

	finished func(mtm.GID) // one of ending has ended, and the brain was told
}

type goneTxn struct {
	gid mtm.GID
	xid uint64
}

// end carries out coordinator.Finish of what a session holds; false: it does no more.
func (g *gate) end(x coordinator.Finish) bool {
	h := &g.holds
	h.mu.Lock()
	obey := h.obey[x.GID]
	if obey != nil {
		h.ending[x.GID] = true
	}
	h.mu.Unlock()
	switch {
	case obey == nil:
		return false
	case x.Commit:
		fault.Point("open-commit")
		obey(api.OrderCommit)
		g.limitOpenCommit(x.GID)
	default:
		obey(api.OrderAbort)
	}
	return true
}

// Held implements gateway.Commits.
func (g *gate) Held(gid mtm.GID, xid uint64, obey func(api.Order)) {
	h := &g.holds
	h.mu.Lock()
	h.obey[gid], h.xids[gid] = obey, xid
	h.mu.Unlock()
	g.ended(coordinator.Prepared{GID: gid, Open: true}, g.expectOpen.Load())
	g.limitHold(gid)
}

// limitHold cancels a transaction that is held open, unless it has been accepted within openTimeout.
func (g *gate) limitHold(gid mtm.GID) {
	late := mtm.Conflict("The transaction cannot be prepared, and did not reach all nodes within " + openTimeout.String() + ".")
	time.AfterFunc(openTimeout, func() { g.post(coordinator.Cancelled{GID: gid, Err: late}) })
}

// openTimeout bounds how long a transaction that is held open may take to come to its precommit: a reconnect of the slot can
// pass over it.
const openTimeout = 30 * time.Second

// confirm carries out coordinator.Confirm. A session that is lost has told, or will tell.
func (g *gate) confirm(gid mtm.GID) {
	g.holds.mu.Lock()
	obey := g.holds.obey[gid]
	g.holds.mu.Unlock()
	if obey != nil {
		obey(api.OrderConfirm)
	}
}

// Obeyed implements gateway.Commits.
func (g *gate) Obeyed(gid mtm.GID, done api.Order) {
	if done == api.OrderConfirm {
		fault.Point("open-confirmed")
		g.post(coordinator.Confirmed{GID: gid})
		return
	}
	fault.Point("open-committed")
	g.holds.drop(gid)
	g.tell(gid, coordinator.Finished{GID: gid})
}

// tell says how a transaction ended that was held open.
func (g *gate) tell(gid mtm.GID, ev coordinator.Event) {
	h := &g.holds
	if c := h.catalog.Load(); c != nil {
		c.Finished(gid)
	}
	g.post(ev)
	h.mu.Lock()
	asked := h.ending[gid]
	delete(h.ending, gid)
	h.mu.Unlock()
	if asked {
		h.finished(gid)
	}
}

// Gone implements gateway.Commits.
func (g *gate) Gone(gid mtm.GID, xid uint64, rolledBack bool) {
	g.holds.drop(gid)
	if rolledBack {
		g.tell(gid, coordinator.Lost{GID: gid})
		return
	}
	h := &g.holds
	h.mu.Lock()
	h.gone = append(h.gone, goneTxn{gid, xid})
	h.mu.Unlock()
	wake(h.more)
}

// drop: the session does nothing more with gid.
func (h *holds) drop(gid mtm.GID) {
	h.mu.Lock()
	delete(h.obey, gid)
	delete(h.xids, gid)
	delete(h.since, gid)
	h.mu.Unlock()
}

// fates finds out what became of transactions whose sessions were lost.
type fates struct {
	gate *gate
	ask  func(ctx context.Context, xid uint64) (committed bool, err error)
	log  *slog.Logger
}

func (f *fates) run(ctx context.Context) error {
	h := &f.gate.holds
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-h.more:
		}
		h.mu.Lock()
		list := h.gone
		h.gone = nil
		h.mu.Unlock()
		for _, t := range list {
			if err := f.find(ctx, t); err != nil {
				return err
			}
		}
	}
}

func (f *fates) find(ctx context.Context, t goneTxn) error {
	for {
		limited, cancel := context.WithTimeout(ctx, questionLimit)
		committed, err := f.ask(limited, t.xid)
		cancel()
		if err == nil {
			taskOutcome.Succeeded(f.log)
			if committed {
				f.gate.tell(t.gid, coordinator.Finished{GID: t.gid})
			} else {
				f.gate.tell(t.gid, coordinator.Lost{GID: t.gid})
			}
			return nil
		}
		taskOutcome.Failed(f.log, err, "gid", t.gid.String())
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(localpg.Retry):
		}
	}
}
