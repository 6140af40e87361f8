package apply

import (
	"mtm/internal/process/retry"
)

// These tasks give the log message and hint for each operation that this package retries until it succeeds.
var (
	taskStart = retry.Task{Failure: "could not start the applier", Hint: retry.SeePostgres}
	taskReap  = retry.Task{
		Failure: "could not roll back the transaction of a frozen process",
		Hint:    "Resume the process (SIGCONT), or restart PostgreSQL.",
	}
	taskCheck     = retry.Task{Failure: "could not check whether a transaction is prepared", Hint: retry.SeePostgres}
	taskFinishAll = retry.Task{Failure: "could not finish prepared transactions", Hint: retry.SeePostgres}
	taskFinish    = retry.Task{
		Failure: "could not finish a prepared transaction",
		Hint:    "It keeps its locks. Remove the cause, but do not commit it or roll it back by hand.",
	}
	taskPassPrepared = retry.Task{
		Failure: "a transaction that was prepared on a direct connection blocks the commits of other nodes",
		Hint:    "End it on a direct connection to this node, with ROLLBACK PREPARED.",
	}
	taskUndoUser  = retry.Task{Failure: "could not roll back a user's prepared transaction", Hint: retry.SeePostgres}
	taskLockWaits = retry.Task{Failure: "could not read lock waits", Hint: retry.SeePostgres}
	taskUserCode  = retry.Task{
		Failure: "could not apply other nodes' commits that run a user's code",
		Hint:    "A function must give the same result on every node: correct it, or supply what it needs here. If the rows differ, run mtmctl verify.",
	}
)
