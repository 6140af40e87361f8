package apply

import (
	"mtm"
	"mtm/logrep/internal/executor"
)

// ReaderSink is an ApplySink that also wants to know if a transaction was prepared while its database had no readers that bypass the
// gateway, such as direct connections.
type ReaderSink interface {
	// Idle reports whether no client is reading through mtm's proxy (the gateway). Only then does the Applier look for
	// readers that are connected directly to PostgreSQL.
	Idle() bool
	// Proxied reports whether a PostgreSQL process serves a client of the gateway.
	Proxied(pid int32) bool
	// AppliedUnread is called instead of Applied if gid was prepared while no reader that bypasses the gateway was found.
	AppliedUnread(gid mtm.GID)
}

// readersOf returns the detector of sessions that read p's database directly, bypassing mtm's gateway. It returns nil if the receiver of apply
// results does not need that check for p. The caller holds a.mu.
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

// tellApplied reports whether a remote transaction was prepared. It uses AppliedUnread if nobody could be reading the database on a direct connection
// to PostgreSQL, and otherwise Applied.
func (a *Applier) tellApplied(job *applyJob, err *mtm.Error) {
	if sink, wants := a.sink.(ReaderSink); wants && err == nil && job.Unread {
		sink.AppliedUnread(job.GID)
	} else {
		a.sink.Applied(job.GID, err)
	}
}
