package capture

import "mtm/internal/process/retry"

// These tasks describe, for the log, the operations that this package retries until they succeed.
var (
	taskStream = retry.Task{
		Failure: "capture lost its replication stream",
		Hint:    "The node commits nothing in that database meanwhile. Check max_wal_senders, pg_hba.conf, and the log of its PostgreSQL.",
	}
	taskSlotGone = retry.Task{Failure: taskStream.Failure, Hint: "mtmd creates a new slot by itself. The warning no_slot says what that waits for."}
	taskReplace  = retry.Task{
		Failure: "could not replace the replication slot",
		Hint:    "A new slot needs the end of all transactions that are open or prepared in this node's PostgreSQL, in any database.",
	}
	taskTend = retry.Task{
		Failure: "could not maintain the replication slot", Slow: true,
		Hint: "PostgreSQL may keep more WAL meanwhile. Remove the cause; its log may say more.",
	}
)
