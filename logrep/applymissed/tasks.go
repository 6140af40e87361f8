package applymissed

import (
	"mtm/internal/process/retry"
)

// These tasks give the log message and hint for each operation that this package retries until it succeeds.
var (
	taskConnect = retry.Task{Failure: "recovery lost its connection", Hint: retry.SeePostgres, Slow: true}
	taskAdvance = retry.Task{
		Failure: "recovery is held up by one transaction",
		Hint:    "See in pg_stat_activity on this node what the process runs or waits for. An index build may only need time.",
	}
	taskRecover = retry.Task{
		Failure: "could not recover a transaction that other nodes committed", Slow: true,
		Hint: "The node serves no client until it succeeds. Remove the cause on a direct connection to its PostgreSQL, or give it a fresh copy with mtmctl repair or mtmctl reinit.",
	}
	taskUserCode = retry.Task{
		Failure: "recovery stops at a user's function", Slow: true,
		Hint: "The function fails or hangs on this node only. On a direct connection to its PostgreSQL, supply what the function needs, such as the rows " +
			"of an unlogged table. Or correct the function through another node, and then give this one a fresh copy with mtmctl reinit.",
	}
)
