package engine

import (
	"context"
	"sync/atomic"

	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/logrep/apply"
	"mtm/sql/gateway"
)

// readers makes clients' requests ("readers") and this node's pledges mutually exclusive. A pledge is a promise to another node to admit no
// reader until that node's transaction is committed here, so that it can acknowledge the commit without waiting for this one
// (coordinator/readers.go). No pledge is given while a reader is active, and no reader begins during a pledge. Each side sets its own flag
// before it checks the other's, so they cannot miss each other.
type readers struct {
	// lease is the node's time-limited permission from a majority to serve reads. A client's request that must wait for another node's transaction to
	// commit on this node uses the lease's clock and wait loop, and so times out or is refused in the same way.
	lease  *lease
	waited func()
	// enabled is true if this node may promise to block its own clients' requests until a peer's transaction is committed here. The peer can then
	// acknowledge the commit without waiting for this node's COMMIT PREPARED (Config.ReadersWait).
	enabled bool

	// active counts the clients' requests that are running, or are waiting to begin. While there is one, other nodes must wait for this node's
	// COMMIT PREPARED before they acknowledge a commit, since the request might otherwise read stale data.
	active atomic.Int64
	// recent is the time, in milliseconds by lease.clock, until which more clients' requests are expected because one has just ended. Until then this
	// node makes no promise to block reads, so other nodes must wait for its COMMIT PREPARED before they acknowledge a commit.
	recent  atomic.Uint64
	pledged atomic.Bool

	// recallAt is when this node may next ask its peers to let a blocked request run, by waiving its promises to commit their transactions before it
	// serves any read. Only the event loop uses it.
	recallAt uint64
}

// recentFor is how many milliseconds without a client's request make this node idle. Other nodes may then acknowledge a commit without waiting for the
// COMMIT PREPARED here; to avoid a stale read, this node's next request waits for that instead.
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

// present reports whether a client's request is running or waiting on this node, or one has just ended. If so, other nodes must wait for this node's
// COMMIT PREPARED before they acknowledge a commit.
func (r *readers) present() bool { return r.active.Load() > 0 || r.lease.clock.now() < r.recent.Load() }

func (r *readers) idle() bool { return r.enabled && !r.present() }

// exclude tries to block new requests of clients, so that another node can acknowledge a commit that is only prepared here without causing stale
// reads. It fails if a request is running, or was recent, since more would probably be delayed. On success, requests stay blocked until no such commit
// is left (follow).
func (r *readers) exclude() bool {
	if !r.idle() {
		return false
	}
	r.pledged.Store(true)
	return r.active.Load() == 0
}

// recallEvery applies while a client's request is blocked until other nodes' transactions commit here, because those nodes may acknowledge them early.
// It is the interval, in milliseconds, at which this node asks them to wait for its commit instead, which lets the request run.
const recallEvery = 100

// follow runs after each batch of events. It blocks clients' requests while another node may have acknowledged a commit that is only prepared here,
// and admits them afterwards. If a request is waiting, it asks those nodes not to acknowledge early. Call it before the read lease is published, since
// a restarted node may hold such prepared transactions from the start.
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

// Readers returns the interface through which sessions report the start and end of each client's request, so that the node knows when
// nobody is reading. After such an idle time, a request first waits there for any commits that other nodes have acknowledged to their
// clients, but that are only prepared here.
func (e *Engine) Readers() gateway.Readers { return e.readers }

// Fresh blocks until this node's PostgreSQL has committed every transaction that another node may already have acknowledged to its client. Clients'
// requests get that wait in the gateway. Fresh is for work that a session of another node requests, which does not pass through this node's gateway.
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
	// gid was prepared while no client's request ran here, so its node may acknowledge the commit without waiting for this one. The event loop clears
	// NoReaders if a request has begun since, which could otherwise read stale data.
	s.mail.post(coordinator.Applied{GID: gid, NoReaders: true})
}
