package engine

import (
	"context"
	"sync/atomic"

	"mtm"
	"mtm/coordinator"
	"mtm/logrep/apply"
	"mtm/sql/gateway"
)

// readers keeps this node's readers and its pledges apart (coordinator/readers.go): while there are any of one kind, none of the other
// begins. Each side announces itself before it looks for the other, so they cannot miss each other.
type readers struct {
	lease   *lease // its waits, their bound and its refusal serve here too
	waited  func()
	enabled bool // Config.ReadersWait

	active  atomic.Int64  // that read, or wait to
	recent  atomic.Uint64 // until when more are expected, by the lease's clock
	pledged atomic.Bool

	recallAt uint64 // only the event loop looks
}

// recentFor is for how many milliseconds after a reader the node gives no pledge. So readers wait at most once in that time.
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

// exclude reports whether the node may pledge. If so, no reader begins before the next follow.
func (r *readers) exclude() bool {
	if !r.idle() {
		return false
	}
	r.pledged.Store(true)
	return r.active.Load() == 0
}

// recallEvery is after how many milliseconds the origins are asked again for a reader that waits.
const recallEvery = 100

// follow ends a batch of the event loop. It must precede the lease: a restart has pledges from the first.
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

// Readers is how sessions say that they read.
func (e *Engine) Readers() gateway.Readers { return e.readers }

// Fresh returns when this node's PostgreSQL has the commits that were acknowledged on its pledge. It is for work that a session of
// another node asks for.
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
	s.mail.post(coordinator.Applied{GID: gid, NoReaders: true}) // the loop looks again
}
