package engine

import (
	"context"
	"sync/atomic"

	"mtm"
	"mtm/coordinator"
	"mtm/logrep/apply"
	"mtm/sql/gateway"
)

// readers makes clients' requests ("readers") and this node's pledges mutually exclusive. A pledge is a promise to admit no reader until a remote
// transaction is finished here (coordinator/readers.go). No pledge is given while a reader is active, and no reader begins during a pledge. Each
// side sets its own flag before it checks the other's, so they cannot miss each other.
type readers struct {
	// lease supplies the clock, and the waiting, timeout and refusal that blocked readers share with those that wait for the read lease.
	lease   *lease
	waited  func()
	enabled bool // enabled is true if the node may give pledges (Config.ReadersWait).

	active  atomic.Int64  // active counts the readers that are running, or are waiting to begin.
	recent  atomic.Uint64 // recent is the time, by the lease's clock, until which more readers are expected.
	pledged atomic.Bool

	recallAt uint64 // recallAt is when the origins may next be asked to release this node's pledges. Only the event loop uses it.
}

// recentFor is how many milliseconds after a reader the node gives no pledge to block readers. Readers therefore wait at most once in that time.
const recentFor = 1000

var errPledged = mtm.NotOnline(mtm.StatusIsolated, "It has not finished a commit that another node may have acknowledged.")

// Enter implements gateway.Readers.
func (r *readers) Enter() (lags bool) {
	r.active.Add(1)
	return r.pledged.Load()
}

// CatchUp implements gateway.Readers.
func (r *readers) CatchUp(ctx context.Context) error {
	r.waited()
	return r.lease.await(ctx, errPledged, func() bool { return !r.pledged.Load() })
}

// Leave implements gateway.Readers.
func (r *readers) Leave() {
	r.recent.Store(r.lease.clock.now() + recentFor)
	r.active.Add(-1)
}

// present reports whether there are readers, or more are expected.
func (r *readers) present() bool { return r.active.Load() > 0 || r.lease.clock.now() < r.recent.Load() }

func (r *readers) idle() bool { return r.enabled && !r.present() }

// exclude tries to block new readers so that the node can give a pledge, and reports whether it may give one. If so, no reader begins before the
// next call of follow.
func (r *readers) exclude() bool {
	if !r.idle() {
		return false
	}
	r.pledged.Store(true)
	return r.active.Load() == 0
}

// recallEvery is the interval, in milliseconds, at which the origins are asked to release this node's pledges while a reader is blocked.
const recallEvery = 100

// follow runs after each batch of events. It admits readers once the node has no pledge left, and otherwise asks to release the pledges that
// block one. Call it before the read lease is published, since a restarted node has pledges from the start.
func (r *readers) follow(node *coordinator.Node, now uint64) {
	pledged := node.Pledged()
	if r.pledged.Swap(pledged) && !pledged {
		r.lease.announce()
	}
	if pledged && r.active.Load() > 0 && now >= r.recallAt {
		r.recallAt = now + recallEvery
		node.Step(coordinator.ReaderWaits{})
	}
}

// Readers returns the interface through which sessions register their requests, and wait for acknowledged commits that this node
// has not finished.
func (e *Engine) Readers() gateway.Readers { return e.readers }

// Fresh blocks until this node's PostgreSQL has the commits that were acknowledged on its pledge to block readers. It is for work that a session
// of another node requests, which does not pass through this node's gateway.
func (e *Engine) Fresh(ctx context.Context) error {
	defer e.readers.active.Add(-1)
	if e.readers.Enter() {
		return e.readers.CatchUp(ctx)
	}
	return nil
}

var _ apply.ReaderSink = (*sink)(nil)

func (s *sink) Idle() bool             { return s.readers.idle() }
func (s *sink) Proxied(pid int32) bool { return s.gateway.Owns(pid) }

func (s *sink) AppliedUnread(gid mtm.GID) {
	s.mail.post(coordinator.Applied{GID: gid, NoReaders: true}) // The event loop checks again that there are no readers.
}
