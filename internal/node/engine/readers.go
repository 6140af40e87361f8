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
	// lease is the node's read lease. A reader that is blocked until a commit is finished here uses its clock, and waits, times out and is refused
	// in the same way as a reader that waits for the lease.
	lease  *lease
	waited func()
	// enabled is true if the node may promise to block its readers until it has finished a commit, so that the writer need not
	// wait (Config.ReadersWait).
	enabled bool

	// active counts the clients' requests that are running, or are waiting to begin. While there is one, the node does not promise to block readers.
	active atomic.Int64
	// recent is the time, by the lease's clock, until which more clients' requests are expected because one has just ended. Until then the node does
	// not promise to block readers.
	recent  atomic.Uint64
	pledged atomic.Bool

	// recallAt is when this node may next ask other nodes to release it from its promises to block readers. Only the event loop uses it.
	recallAt uint64
}

// recentFor is how many milliseconds after a client's request the node does not promise other nodes to block readers for their commits. Readers
// therefore wait for such a commit at most once in that time.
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

// present reports whether a client's request is running or waiting on this node, or one has ended so recently that more are expected.
func (r *readers) present() bool { return r.active.Load() > 0 || r.lease.clock.now() < r.recent.Load() }

func (r *readers) idle() bool { return r.enabled && !r.present() }

// exclude tries to block new readers, so that the node can promise to admit none until it has finished a commit. It reports whether the node may
// promise that. If so, no reader begins before the next call of follow.
func (r *readers) exclude() bool {
	if !r.idle() {
		return false
	}
	r.pledged.Store(true)
	return r.active.Load() == 0
}

// recallEvery is the interval, in milliseconds, at which a node with a blocked reader asks the other nodes to release it from its promises to block
// readers for their transactions.
const recallEvery = 100

// follow runs after each batch of events. It admits readers once the node has no promise to block them (pledge) left. If a reader is
// blocked, it asks the other nodes to release this node from those promises. Call it before the read lease is published, since a restarted
// node has pledges from the start.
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

// Fresh blocks until this node's PostgreSQL has the commits that other nodes may already have acknowledged, relying on this node's promise to block
// readers meanwhile. It is for work that a session of another node requests, which does not pass through this node's gateway.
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
