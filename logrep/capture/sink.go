package capture

import "mtm"

// CaptureSink receives what Capture found. Its methods may block: capture waits then.
type CaptureSink interface {
	// Captured: a transaction prepared here under a gid of this node. It may come again after a reconnect. With
	// PayloadStreamed it is one that a session holds open, and lsn is its transaction id.
	Captured(gid mtm.GID, lsn mtm.LSN, p mtm.Payload)
	// Refused comes instead of Captured if the transaction must not be committed, and aborts it; lsn is 0 if a session holds it open.
	Refused(gid mtm.GID, lsn mtm.LSN, err *mtm.Error)
	// Blocked: see ApplySink; one of the two was captured just now.
	Blocked(waiter, holder mtm.GID)
	// Stalled: decoding waits for a lock of a prepared transaction, gid, or of session pid. true: the sink ends it, or leaves it be.
	Stalled(gid mtm.GID, pid uint32) bool
	// Incident: a replicated table was written and committed without us. At most about one a second.
	Incident(text string)
}
