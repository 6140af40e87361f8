package apply

import (
	"mtm"
	"mtm/logrep/internal/executor"
)

// ReaderSink is an ApplySink that also wants to know if a transaction was prepared while its database had no readers that bypass the
// gateway, such as direct connections.
type ReaderSink interface {
	// Idle reports whether no client is reading through mtm's proxy (the gateway). A commit need not wait for COMMIT PREPARED on a node without
	// readers, so if Idle is true, the Applier checks for readers that are connected directly to PostgreSQL too.
	Idle() bool
	// Proxied reports whether a PostgreSQL process serves a client of the gateway.
	Proxied(pid int32) bool
	// AppliedUnread is called instead of Applied if gid was prepared, and no session could read the database while bypassing mtm's proxy (the
	// gateway). If the gateway has no readers either, the committing client then need not wait for this node's COMMIT PREPARED.
	AppliedUnread(gid mtm.GID)
}

// readersOf returns the detector of sessions that bypass mtm's gateway to read the database which the remote changes p are for. Without any readers,
// the client need not wait for this node's COMMIT PREPARED. The result is nil if the check is pointless: p has DDL, the gateway has readers, or the
// sink does not use the answer. The caller holds a.mu.
func (a *Applier) readersOf(p mtm.Payload) *executor.DirectReaders {
	sink, wants := a.sink.(ReaderSink)
	if !wants || p.Has(mtm.PayloadDDL) || !sink.Idle() {
		return nil
	}
	if a.readers[p.Database] == nil {
		a.readers[p.Database] = &executor.DirectReaders{Proxied: sink.Proxied}
	}
	return a.readers[p.Database]
}

// tellApplied reports whether a remote transaction was prepared. If nobody could be reading the database on a direct connection to PostgreSQL, it
// calls AppliedUnread instead of Applied, so that the committing client may be answered without waiting for this node's COMMIT PREPARED.
func (a *Applier) tellApplied(job *applyJob, err *mtm.Error) {
	if sink, wants := a.sink.(ReaderSink); wants && err == nil && job.Unread {
		sink.AppliedUnread(job.GID)
	} else {
		a.sink.Applied(job.GID, err)
	}
}
