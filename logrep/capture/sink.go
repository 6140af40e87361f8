package capture

import "mtm"

// CaptureSink receives the transactions and events that a Capture finds. Its methods may block, which makes the Capture wait.
type CaptureSink interface {
	// Captured delivers a transaction that was prepared here under a GID of this node. It may be repeated after a reconnect. If p has
	// PayloadStreamed, a session holds the transaction open instead, and lsn is its transaction ID.
	Captured(gid mtm.GID, lsn mtm.LSN, p mtm.Payload)
	// Refused is called instead of Captured if the transaction must not commit, and aborts it. lsn is 0 if a session holds the transaction open.
	Refused(gid mtm.GID, lsn mtm.LSN, err *mtm.Error)
	// Blocked reports that transaction waiter conflicts on this node with transaction holder, and has to wait for it. One of the two is a local
	// transaction that was captured just now.
	Blocked(waiter, holder mtm.GID)
	// Stalled reports that decoding waits for a lock of the prepared transaction gid, or of session pid. It returns true if the sink deals with
	// the holder, by ending it or by letting it run. Otherwise the Capture terminates the session.
	Stalled(gid mtm.GID, pid uint32) bool
	// Incident reports that a write to a replicated table was committed without mtm. It is called at most about once a second.
	Incident(text string)
}
