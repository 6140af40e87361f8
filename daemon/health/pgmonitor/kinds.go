package pgmonitor

import "mtm/admin/overview"

// The warnings that this package raises.
var (
	kindOldPrepared = overview.Declare(overview.Declaration{
		Section: overview.OfSpace, Code: "old_prepared", Page: "troubleshooting.md#transactions-in-doubt",
		Meaning: "A transaction has been prepared for 5 minutes or more, and holds back WAL and vacuum.",
		Remedy: "Find it in `pg_prepared_xacts`. End an application's transaction with `COMMIT PREPARED` or `ROLLBACK PREPARED` at the gateway. Never " +
			"end one named `mtm-…`: see [Transactions in doubt](troubleshooting.md#transactions-in-doubt).",
	})
	kindWALHeld = overview.Declare(overview.Declaration{
		Section: overview.OfSpace, Code: "wal_held", Page: "failing-nodes.md#a-node-without-a-slot",
		Grading: "warning; critical above 90 % of `max_slot_wal_keep_size`",
		Meaning: "mtm's slot retains more WAL than half of `max_slot_wal_keep_size`, or than both 2 GiB and four times `max_wal_size`. Beyond " +
			"`max_slot_wal_keep_size`, the node loses the slot and refuses writes.",
		Remedy: "Find the oldest open or prepared transaction on any node in `pg_stat_activity` and `pg_prepared_xacts`. End a prepared one as for `old_prepared`.",
	})
	kindVacuumHeld = overview.Declare(overview.Declaration{
		Section: overview.OfSpace, Code: "vacuum_held", Page: "troubleshooting.md#transactions-in-doubt",
		Meaning: "mtm's slot holds back the vacuum of system catalogs by over 100 million transactions.",
		Remedy:  "Proceed as for `wal_held`.",
	})
	kindArchiveBehind = overview.Declare(overview.Declaration{
		Section: overview.OfSpace, Code: "archive_behind", Page: "backup.md#back-up-a-cluster",
		Grading: "warning after five minutes; critical after an hour",
		Meaning: "A WAL segment is waiting for the archiver. Backups lack the later commits, and WAL fills the disk.",
		Remedy:  "See PostgreSQL's log for why `archive_command` fails.",
	})
	kindWraparound = overview.Declare(overview.Declaration{
		Section: overview.OfSpace, Code: "wraparound", Page: "maintenance.md#vacuum-or-reindex-each-node",
		Grading: "warning above an age of 1,000 million; critical above 1,800 million",
		Meaning: "A database nears the wraparound of transaction or multixact IDs. PostgreSQL stops writes at an age of about 2,100 million.",
		Remedy:  "End the oldest open or prepared transaction on any node. Then `VACUUM` that database on this node.",
	})
	kindPendingRestart = overview.Declare(overview.Declaration{
		Section: overview.OfConfiguration, Code: "pending_restart", Severity: overview.Notice, Page: "maintenance.md#restart-a-node",
		Meaning: "A changed PostgreSQL setting needs a restart.",
		Remedy:  "Drain and restart one node after the other.",
	})
	kindLocalDatabases = overview.Declare(overview.Declaration{
		Section: overview.OfConfiguration, Code: "local_databases", Severity: overview.Notice, Page: "databases.md",
		Meaning: "The server has databases that are not replicated. Writes to them stay on one node, even through the gateway.",
		Remedy:  "Replicate them with `mtmctl databases add`. If they should stay on one node, end the notice with `mtmctl databases exclude`.",
	})
)

// The causes of the warning "configuration" that it finds.
var (
	causePrerequisite = overview.DeclareCause(overview.Declaration{
		Cause: "prerequisite", Page: "postgresql-settings.md#settings-that-are-watched",
		Excerpt: `"a prerequisite is no longer met" or "will not be met after a restart"`,
		Meaning: "PostgreSQL does not meet a requirement of mtm, now or after a restart, usually because a setting has changed.",
		Remedy:  "Follow the message before you restart PostgreSQL.",
	})
	causeCollation = overview.DeclareCause(overview.Declaration{
		Cause: "collation_version", Page: "upgrade-postgresql.md#upgrade-the-operating-system",
		Excerpt: `"its indexes may not find their rows"`,
		Meaning: "A collation's version in the operating system is not the recorded one, so text indexes may be misordered.",
		Remedy:  "Rebuild the indexes, and refresh the version.",
	})
	causeNoRules = overview.DeclareCause(overview.Declaration{
		Cause: "no_access_rules", Page: "access.md#restrict-who-may-connect",
		Excerpt: `"hba_file is not set"`,
		Meaning: "The gateway has no access rules, and admits clients that `pg_hba.conf` would refuse on a direct connection.",
		Remedy:  "Write rules, or run `mtmctl setup` on that machine to derive them from `pg_hba.conf`.",
	})
	causeOpenPort = overview.DeclareCause(overview.Declaration{
		Cause: "open_port", Page: "setup.md#postgresqls-own-port",
		Excerpt: `"PostgreSQL's own port admits ordinary roles"`,
		Meaning: "A line of `pg_hba.conf` lets ordinary roles into a replicated database on a direct connection, where a write can stay on one node.",
		Remedy:  "Point their programs at the gateway. Then remove the line, or run `mtmctl setup` on that machine.",
	})
	causeMD5 = overview.DeclareCause(overview.Declaration{
		Cause: "md5_passwords", Page: "setup.md#the-same-by-hand",
		Excerpt: `"these roles have MD5 passwords"`,
		Meaning: "The roles cannot log in at the gateway, because `pg_hba.conf` requires `scram-sha-256` of its connections.",
		Remedy:  "Set the passwords again, or use the method `md5` on that line.",
	})
	causeConnectionLimit = overview.DeclareCause(overview.Declaration{
		Cause: "connection_limit", Page: "sizing.md#connections",
		Excerpt: `"use up the connection limit of database"`,
		Meaning: "`mtmd`'s sessions count against the database's `CONNECTION LIMIT`, so clients are refused earlier than on one server.",
		Remedy:  "Remove or raise the limit, and limit the clients' roles.",
	})
	causeUserObjects = overview.DeclareCause(overview.Declaration{
		Cause: "user_objects", Page: "install.md#user-objects-in-schema-mtm",
		Excerpt: `"user objects in schema mtm"`,
		Meaning: "Your objects in that schema are neither replicated nor dumped.",
		Remedy:  "Move them to another schema, or drop them.",
	})
	causeSubscription = overview.DeclareCause(overview.Declaration{
		Cause: "subscription", Page: "repair.md#repair-rows-that-differ",
		Excerpt: `"subscriptions fill replicated tables on this node only"`,
		Meaning: "A subscription's rows do not reach the peers.",
		Remedy:  "Run `DROP SUBSCRIPTION` on this node, and copy its rows to the peers with `mtmctl verify --repair-from`.",
	})
	causePublication = overview.DeclareCause(overview.Declaration{
		Cause: "publication", Page: "change-feeds.md",
		Excerpt: `"publication"`,
		Meaning: "A publication would send the wrong changes. It includes mtm's tables; or it is `FOR ALL TABLES`, which mtm stores as a list of " +
			"schemas, and a schema is missing from that list; or it uses `publish_via_partition_root` with an unlogged or foreign partition, " +
			"and so misses a peer's `TRUNCATE`.",
		Remedy: "Follow the message.",
	})
	causeOriginFilter = overview.DeclareCause(overview.Declaration{
		Cause: "origin_filter", Page: "change-feeds.md",
		Excerpt: `"misses the cluster's commits"`,
		Meaning: "A consumer uses `origin = none` or `only-local`, but mtm commits under a replication origin.",
		Remedy:  "Remove the option, and copy the consumer's tables again.",
	})
)
