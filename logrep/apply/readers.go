package apply

import (
	"mtm"
	"mtm/logrep/internal/executor"
)

// ReaderSink is an ApplySink that wants to know when nobody can read a transaction's database past the gateway.
type ReaderSink interface {
	// Idle reports whether that is of interest now: the gateway has no readers.
	Idle() bool
	// Proxied reports whether a PostgreSQL process serves a client of the gateway.
	Proxied(pid int32) bool
	// AppliedUnread takes the place of Applied for such a transaction, which is prepared.
	AppliedUnread(gid mtm.GID)
}

// readersOf is executor.Job.Readers. The caller holds mu.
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

// tellApplied gives the sink the result of a job.
func (a *Applier) tellApplied(job *applyJob, err *mtm.Error) {
	if sink, wants := a.sink.(ReaderSink); wants && err == nil && job.Unread {
		sink.AppliedUnread(job.GID)
	} else {
		a.sink.Applied(job.GID, err)
	}
}
