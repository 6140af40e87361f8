package reporting

import "mtm/admin/overview"

// The warnings that this package raises.
var (
	kindQuarantined = overview.Declare(overview.Declaration{
		Section: overview.OfCluster, Code: "quarantined", Page: "scrub.md#quarantine",
		Meaning: "The node is in quarantine, for an incident or a damaged file.",
		Remedy:  "After an incident, run `mtmctl repair`. Otherwise follow the node's other warning.",
	})
	kindAlone = overview.Declare(overview.Declaration{
		Section: overview.OfCluster, Code: overview.CodeAlone, Page: "referee.md#two-nodes-and-a-referee",
		Meaning: "The node continues alone with the referee's grant. New commits exist only there until its peer returns.",
		Remedy:  "Bring the peer back. If its data is lost, [give it a fresh copy](fresh-copy.md#give-a-node-a-fresh-copy).",
	})
	kindPostgresDown = overview.Declare(overview.Declaration{
		Section: overview.OfService, Code: overview.CodePostgresDown, Page: "troubleshooting.md#symptoms",
		Meaning: "PostgreSQL is down, refuses `mtmd`'s login, or may have invalid indexes after an operating system upgrade.",
		Remedy: "Start PostgreSQL, [correct the password](credentials.md#changing-the-password-of-mtmd), or [rebuild the " +
			"indexes](upgrade-postgresql.md#upgrade-the-operating-system). The node then rejoins by itself.",
	})
	kindDraining = overview.Declare(overview.Declaration{
		Section: overview.OfService, Code: overview.CodeDraining, Page: "maintenance.md#restart-a-node",
		Meaning: "The node refuses new sessions because of a drain.",
		Remedy:  "After the maintenance, restart `mtmd`, or run `mtmctl drain N --undo` for node N.",
	})
	kindNoSlot = overview.Declare(overview.Declaration{
		Section: overview.OfService, Code: overview.CodeNoSlot, Page: "failing-nodes.md#a-node-without-a-slot",
		Meaning: "`mtmd` is creating its replication slot, which waits for all open and prepared transactions. Meanwhile the node serves only reads, " +
			"`COMMIT PREPARED` and `ROLLBACK PREPARED`.",
		Remedy: "If this lasts, end the transactions in `pg_prepared_xacts`, and see `mtmd`'s log.",
	})
	kindTooFarBehind = overview.Declare(overview.Declaration{
		Section: overview.OfService, Code: overview.CodeTooFarBehind, Page: "fresh-copy.md#give-a-node-a-fresh-copy",
		Meaning: "The node has missed commits that its peers no longer keep (`journal_retention` and `journal_retention_time`, by default 16 GB and 24 " +
			"hours).",
		Remedy: "Give it a fresh copy with `mtmctl reinit`.",
	})
	kindNotInCluster = overview.Declare(overview.Declaration{
		Section: overview.OfService, Code: overview.CodeNotInCluster, Page: "nodes.md#one-more-node",
		Meaning: "`mtmd` has no record of a cluster: the node is new, or has lost its `data_dir`.",
		Remedy: "For a new node, run `mtmctl init-cluster` or `mtmctl add-node`. Otherwise [give it a fresh " +
			"copy](fresh-copy.md#give-a-node-a-fresh-copy).",
	})
	kindOverloaded = overview.Declare(overview.Declaration{
		Section: overview.OfCommits, Code: "overloaded", Page: "failing-nodes.md#when-a-node-counts-as-slow",
		Meaning: "The node's own clients make it slow. It is not excluded, since they would overload the next node.",
		Remedy:  "Reduce the load, spread the clients over several nodes, or add processors.",
	})
	kindRefused = overview.Declare(overview.Declaration{
		Section: overview.OfCommits, Code: overview.CodeRefused, Page: "failing-nodes.md#broken-nodes",
		Meaning: "In the last 20 s, a peer could not apply a commit of this node, and not because of a conflict. The message names the peer, SQLSTATE, " +
			"table and constraint.",
		Remedy: "Read the full error in this node's `mtmd` log, and remove the cause on the peer. [Repair rows that " +
			"differ](repair.md#repair-rows-that-differ).",
	})
	kindStorage = overview.Declare(overview.Declaration{
		Section: overview.OfCommits, Code: "storage_errors", Page: "contributing/design.md#confirming-a-fault",
		Meaning: "A client's statement failed, and a check has confirmed that a table's or index's file is missing, damaged or read-only, or that its tablespace is full.",
		Remedy:  "See PostgreSQL's log. If data is damaged, run [`mtmctl repair`](repair.md#repair-rows-that-differ).",
	})
	kindRetrying = overview.Declare(overview.Declaration{
		Section: overview.OfCommits, Code: overview.CodeRetrying, Page: "troubleshooting.md#errors-that-are-retried",
		Meaning: "A task that `mtmd` retries, such as its login or applying a missed commit, has been failing for at least 5 s.",
		Remedy: "Remove the cause, which ends the warning. The message [quotes no value](security.md#what-warnings-and-events-show); `mtmd`'s log has " +
			"the full error.",
	})
	kindBackupFailed = overview.Declare(overview.Declaration{
		Section: overview.OfSpace, Code: "backup_failed", Page: "containers.md#back-up",
		Meaning: "The last base backup of the node's container failed. The container tries again.",
		Remedy:  "Find pgBackRest's error in the container's log.",
	})
	kindBackupOld = overview.Declare(overview.Declaration{
		Section: overview.OfSpace, Code: "backup_old", Page: "containers.md#back-up",
		Meaning: "The container has completed no full backup for twice `MTM_BACKUP_EVERY`, or for that interval plus an hour if that is longer.",
		Remedy:  "See the container's log and `pgbackrest info`. A node that does not serve takes no backup.",
	})
)
