package apply

import (
	"mtm/internal/mtm"
	"mtm/logrep/internal/executor"
)

// ReaderSink is the part of an ApplySink that is told if nobody was connected directly to PostgreSQL when a remote transaction was prepared. If no client
// can see stale data here, the commit need not wait for this node's COMMIT PREPARED.
type ReaderSink interface {
	// Idle reports whether no client is reading through mtm's proxy (the gateway). A commit need not wait for COMMIT PREPARED on a node without
	// readers, so if Idle is true, the Applier checks for readers that are connected directly to PostgreSQL too.
	Idle() bool
	// Proxied reports whether a PostgreSQL process serves a client of the gateway.
	Proxied(pid int32) bool
	// AppliedUnread replaces Applied if gid was prepared while no client could query the database except through mtm's proxy. The proxy can delay
	// queries until gid has committed here, so the committing client need not wait for that if the proxy is idle.
	AppliedUnread(gid mtm.GID)
}

// readersOf returns the detector of direct connections to the database of the remote changes p. If no client can see stale data here, the commit need
// not wait for this node's COMMIT PREPARED. The result is nil if it waits anyway: p has DDL, or clients are reading through mtm's proxy.
// The caller holds a.mu.
func (a *Applier) readersOf(p mtm.Payload) *executor.DirectReaders {
	if p.Has(mtm.PayloadDDL) || !a.sink.Idle() {
		return nil
	}
	if a.readers[p.Database] == nil {
		a.readers[p.Database] = &executor.DirectReaders{Proxied: a.sink.Proxied}
	}
	return a.readers[p.Database]
}

// tellApplied reports whether a remote transaction was prepared. If nobody could be reading the database on a direct connection to PostgreSQL, it
// calls AppliedUnread instead of Applied, so that the committing client may be answered without waiting for this node's COMMIT PREPARED.
func (a *Applier) tellApplied(job *applyJob, err *mtm.Error) {
	if err == nil && job.Unread {
		a.sink.AppliedUnread(job.GID)
	} else {
		a.sink.Applied(job.GID, err)
	}
}
