package capture

import "mtm/internal/mtm"

// CaptureSink receives the transactions and events that a Capture finds. Its methods may block, which makes the Capture wait.
type CaptureSink interface {
	// Captured hands over the changes p of a transaction that this node has prepared, and that ends at lsn. It may be repeated after a reconnect. If
	// p has PayloadStreamed, PostgreSQL cannot prepare the transaction (as after NOTIFY), and its session keeps it open. It then has no end position
	// yet, and lsn carries its transaction ID instead.
	Captured(gid mtm.GID, lsn mtm.LSN, p mtm.Payload)
	// Refused is called instead of Captured if the transaction must not commit, and aborts it. lsn is the WAL position to acknowledge for it. lsn is
	// 0 if there is none, as for a transaction that PostgreSQL cannot prepare and that its session keeps open during the commit.
	Refused(gid mtm.GID, lsn mtm.LSN, err *mtm.Error)
	// Blocked reports that transaction waiter conflicts on this node with transaction holder, so that the receiver can abort one of them, normally
	// the younger. One of the two is a local transaction that was just read from the slot.
	Blocked(waiter, holder mtm.GID, table string)
	// Stalled reports that logical decoding waits for a lock of the prepared transaction gid, or of session pid. The receiver returns true if it
	// takes responsibility: it aborts the lock's holder, or the session is one of its own and must be left to finish. On false, the Capture
	// terminates the session.
	Stalled(gid mtm.GID, pid uint32) bool
	// Incident reports that a write to a replicated table was committed without mtm. It is called at most about once a second.
	Incident(text string)
}
