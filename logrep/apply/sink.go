package apply

import (
	"mtm/internal/mtm"
	"mtm/logrep/nodestate"
)

// ApplySink receives the results and lock conflicts of Applier.Apply. Its methods are called from several goroutines, and must not block for long.
type ApplySink interface {
	// Applied is called exactly once for each Apply. A nil err means that the transaction is durably prepared.
	Applied(gid mtm.GID, err *mtm.Error)
	// Blocked reports that waiter, which is being applied, waits for a lock of holder, which is prepared or being applied on this node. It is also
	// called in advance if both change the same row, and is repeated while the wait lasts. table is where they meet, or empty if unknown.
	Blocked(waiter, holder mtm.GID, table string)
	// Conflict reports that the remote transaction waiter, of the given age, waits for a lock of the client session with backend pid. It returns
	// true if the session belongs to the gateway, which then aborts the session's transaction, and may call cancel before returning to cancel its
	// statement. After false, the lock monitor cancels or terminates the session. The call is repeated while the wait lasts.
	Conflict(waiter mtm.GID, age uint64, pid uint32, table string, cancel func() error) bool

	ReaderSink
	nodestate.Watcher
}

// FinishSink receives the results of Finisher.Finish. Finished must not block for long.
type FinishSink interface {
	Finished(gid mtm.GID) // Finished is called exactly once for each Finish, when gid is committed or rolled back.
}
