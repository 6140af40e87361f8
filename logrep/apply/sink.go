package apply

import "mtm"

// ApplySink receives what became of Apply. Its methods are called from several goroutines and must not block long.
type ApplySink interface {
	// Applied: exactly once per Apply. nil means prepared, durably.
	Applied(gid mtm.GID, err *mtm.Error)
	// Blocked: waiter, applying here, waits for a lock of holder, prepared or applying here, or will: both change the same
	// row. Repeated while it waits.
	Blocked(waiter, holder mtm.GID)
	// Conflict: waiter, of that age, waits for a lock of the client session of the backend pid. True: the session belongs
	// to the gateway, which ends it, and may call cancel before it returns to have PostgreSQL cancel its statement. False:
	// the lock monitor cancels or terminates it. Repeated while it lasts.
	Conflict(waiter mtm.GID, age uint64, pid uint32, cancel func() error) bool
}

// FinishSink receives what became of Finish. Finished must not block long.
type FinishSink interface {
	Finished(gid mtm.GID) // exactly once per Finish
}
