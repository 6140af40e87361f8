package advise

import (
	"slices"

	"mtm/sql/obstacle"
	"mtm/sql/schema"
)

// Level says what a finding asks of the application.
type Level string

// The levels, gravest first.
const (
	Refused      Level = "refused"          // fails in a cluster, also with one writer
	OneWriter    Level = "needs one writer" // goes wrong with many writers
	turnsSetting Level = "needs a setting"  // works with many writers once mtm.turns is strict
	Care         Level = "needs care"       // differs from one server in a way that few applications notice, so it decides no verdict
)

var levels = []Level{Refused, OneWriter, turnsSetting, Care}

// Kind names a cause. The values are part of the interface.
type Kind string

// The kinds. The table advice has the meaning of each, and of further ones that setup and init-cluster report too.
const (
	CommitInProcedure      Kind = "commit-in-procedure"
	SerializableNotify     Kind = "serializable-notify"
	OIDDependent           Kind = "oid-dependent"
	TransactionID          Kind = "transaction-id"
	RowVersion             Kind = "row-version"
	UnloggedTable          Kind = "unlogged-table"
	AdvisoryLockInFunction Kind = "advisory-lock-in-function"
	RowLockInFunction      Kind = "row-lock-in-function"
	AdvisoryLockLookup     Kind = "advisory-lock-lookup"
	CancelByPID            Kind = "cancel-by-pid"
	ExportedSnapshot       Kind = "exported-snapshot"
	Serializable           Kind = "serializable"
	UnknownIsolation       Kind = "unknown-isolation"
	TypeOID                Kind = "type-oid"
	RowAddress             Kind = "row-address"
	OtherSessions          Kind = "other-sessions"
	DenseIDs               Kind = "dense-ids"
	TableLock              Kind = "table-lock"

	processID            Kind = "process-id"
	storedOID            Kind = "stored-oid"
	tableLockInFunction  Kind = "table-lock-in-function"
	advisoryLockRunsOnce Kind = "advisory-lock-runs-once"
	veryLongTransaction  Kind = "very-long-transaction"
	longTransaction      Kind = "long-transaction"
	busyWriters          Kind = "busy-writers"

	NestedDDL                Kind = "nested-ddl"
	CatalogWrite             Kind = "catalog-write"
	LoginWrite               Kind = "login-write"
	ReservedName             Kind = "reserved-name"
	SerializableUnpreparable Kind = "serializable-unpreparable"
	LocalStatement           Kind = "local-statement"

	// RolesInFunction is never reported: a function may change roles.
	RolesInFunction Kind = "roles-in-function"
	// Upsert and ConditionalUpdate are never reported: such statements wait for their node's turn, like any other write.
	Upsert            Kind = "upsert"
	ConditionalUpdate Kind = "conditional-update"

	// notifies is reported as SerializableNotify, and only if something is Serializable.
	notifies Kind = "notifies"
	// unpreparable is the same for SerializableUnpreparable.
	unpreparable Kind = "unpreparable"
	// A statement that fetchesProcessID and a processIDColumn are reported as processID if there are both.
	fetchesProcessID Kind = "fetches-process-id"
	processIDColumn  Kind = "process-id-column"
	// changesRows marks the texts whose duration and rate matter.
	changesRows Kind = "changes-rows"
)

// onlyRefusals drops the kinds that cannot be reported as Refused.
func onlyRefusals(kinds []Kind) []Kind {
	return slices.DeleteFunc(kinds, func(kind Kind) bool {
		return kind != notifies && kind != unpreparable && !slices.ContainsFunc(advice, func(f Finding) bool { return f.Kind == kind && f.Level == Refused })
	})
}

func ofObstacle(kind obstacle.Kind, level Level) Finding {
	return Finding{Kind: Kind(kind), Level: level, Cause: kind.Advice().Cause, Remedy: kind.Advice().Remedy}
}

const (
	chooseOne = "Choose one writer"
	setStrict = "Set mtm.turns = strict for the database or the role. An application that retries on 40001 does not need it."
)

// advice has a finding of each kind, without objects, in the order of a report.
var advice = []Finding{
	{Kind: SerializableNotify, Level: Refused,
		Cause:  "SERIALIZABLE is in use, and these notify. A SERIALIZABLE transaction that writes and notifies fails with 0A000, also with one writer.",
		Remedy: "If a SERIALIZABLE transaction runs one of these, use REPEATABLE READ for it, or notify after its commit."},
	{Kind: OIDDependent, Level: Refused,
		Cause:  "These depend on OIDs, as the hash of an enum does, so each node would place or compute rows differently. Defining one fails with 0A000, also with one writer.",
		Remedy: schema.OIDDependentFix},
	{Kind: SerializableUnpreparable, Level: Refused,
		Cause:  "SERIALIZABLE is in use. Such a transaction fails with 0A000 if it writes, and uses temporary objects, foreign tables, LISTEN, WITH HOLD or an exported snapshot.",
		Remedy: "If a SERIALIZABLE transaction uses one of these, use REPEATABLE READ for it."},
	{Kind: NestedDDL, Level: Refused,
		Cause: "DDL fails with 0A000 in an overloaded SQL function, in a trigger on ddl_command_start or table_rewrite, in code under session_replication_role = replica, " +
			"and with event_triggers = off. So does code that changes event triggers, or creates a table by EXPLAIN ANALYZE.",
		Remedy: "Have the client send the statement, and leave those settings as they are. In an event trigger, use ddl_command_end."},
	{Kind: CatalogWrite, Level: Refused,
		Cause:  "Writing or locking a system catalog directly fails with 0A000.",
		Remedy: "Use the DDL that has this effect, or a direct connection to each node."},
	{Kind: LoginWrite, Level: Refused,
		Cause:  "If a login trigger writes, the login fails with 25006.",
		Remedy: "Drop the trigger before the move, and use log_connections."},
	{Kind: ReservedName, Level: Refused,
		Cause:  "mtm needs these names, so init-cluster refuses the database.",
		Remedy: "Rename them."},
	ofObstacle(obstacle.Subscription, Refused),
	ofObstacle(obstacle.BackgroundWorker, Refused),
	ofObstacle(obstacle.ReplicaIdentity, Refused),
	ofObstacle(obstacle.AccessMethod, Refused),
	ofObstacle(obstacle.InvalidIndex, Refused),

	{Kind: TransactionID, Level: OneWriter,
		Cause:  "Each node counts transaction ids by itself. Ids and snapshots of different nodes cannot be compared, so a reader that follows them skips rows.",
		Remedy: chooseOne + " for the whole cluster: ids then do not go back when the leader changes. Routing one role does not ensure that."},
	{Kind: processID, Level: OneWriter,
		Cause:  "These store a process id, or compare one with a table's. On another node it is nobody's or somebody else's, so a live session seems to be gone.",
		Remedy: chooseOne + ", and keep no process id across a change of leader."},
	{Kind: storedOID, Level: OneWriter,
		Cause:  "These store the OID of a table, type or the like, which differs between nodes. regclass and its relatives keep their name, but not their number.",
		Remedy: "Store the name. Or choose one writer, and look the numbers up again when the leader changes."},
	{Kind: RowVersion, Level: OneWriter,
		Cause:  "A row's xmin and xmax differ between nodes, so a token that was read on one node does not match on another.",
		Remedy: "Use a version column. Or choose one writer; tokens then fail to match only after the leader has changed."},
	{Kind: advisoryLockRunsOnce, Level: OneWriter,
		Cause:  "These take an advisory lock and run dynamic SQL, so they cannot be repeated. One gets 40001 if another node has just taken the lock.",
		Remedy: chooseOne + ". Or have the client take the lock in a statement of its own first, or retry on 40001."},
	{Kind: tableLockInFunction, Level: OneWriter,
		Cause:  "TRUNCATE and LOCK TABLE in a function, trigger or DO reach other nodes only at commit. The table's writers there get 40001 instead of queuing.",
		Remedy: chooseOne + ". Or have the client run LOCK TABLE first, or retry on 40001."},
	{Kind: veryLongTransaction, Level: OneWriter,
		Cause:  "Transactions that change rows take over 9 s. No node waits that long for a new key or a running statement, so a transaction block that needs the same gets 40001.",
		Remedy: chooseOne + ". Or shorten them, or retry on 40001. A transaction that only pauses after updates and deletes needs neither."},
	{Kind: AdvisoryLockLookup, Level: OneWriter,
		Cause:  "pg_locks shows the advisory locks of one node, so a holder on another node seems to be gone.",
		Remedy: chooseOne + ". Or read mtm.locks, or test the lock with pg_try_advisory_lock."},
	{Kind: CancelByPID, Level: OneWriter,
		Cause:  "pg_cancel_backend and pg_terminate_backend reach one node. On another, the process id is nobody's or somebody else's.",
		Remedy: chooseOne + ", and keep no process id across a change of leader. Or use the driver's cancel request."},
	{Kind: ExportedSnapshot, Level: OneWriter,
		Cause:  "An exported snapshot can be imported only on its node. Parallel pg_dump uses one.",
		Remedy: "Connect all sessions that share a snapshot to one node. Or choose one writer; a snapshot ends when the leader changes."},
	{Kind: Serializable, Level: OneWriter,
		Cause:  "Between nodes SERIALIZABLE is checked by table, so transactions get 40001 although they use different rows.",
		Remedy: chooseOne + ". Or route the role that uses it: ALTER ROLE ... SET mtm.route = leader."},

	{Kind: longTransaction, Level: turnsSetting,
		Cause:  "Transactions that change rows take over 0.9 s. By default no node waits that long for a new key or a running statement, so a transaction block that needs the same gets 40001.",
		Remedy: setStrict},
	{Kind: busyWriters, Level: turnsSetting,
		Cause:  "Busy nodes whose rows rarely meet write at once by default. The first few transaction blocks whose rows then meet get 40001.",
		Remedy: setStrict},

	ofObstacle(obstacle.IDsRunOut, Care),
	ofObstacle(obstacle.UnloggedTable, Care),
	ofObstacle(obstacle.PreloadedLibrary, Care),
	ofObstacle(obstacle.DirectWriter, Care),
	ofObstacle(obstacle.ReplicaTrigger, Care),
	ofObstacle(obstacle.RemoteWrite, Care),
	ofObstacle(obstacle.ReplicationSlot, Care),
	ofObstacle(obstacle.Tablespace, Care),
	ofObstacle(obstacle.UndecodableText, Care),
	ofObstacle(obstacle.LossyOutput, Care),
	{Kind: CommitInProcedure, Level: Care,
		Cause:  "COMMIT inside a procedure or DO works in PL/pgSQL, except under SERIALIZABLE. If a commit fails with 40001, the call ends, and its earlier commits stay.",
		Remedy: "Write the procedure so that another call goes on where it has ended."},
	{Kind: LocalStatement, Level: Care,
		Cause:  "ALTER SYSTEM, and the progress of a replication origin, stay on one node.",
		Remedy: "Change settings with mtmctl config. Keep a position in a table."},
	{Kind: UnknownIsolation, Level: Care,
		Cause:  "These set the isolation level, but pg_stat_statements does not keep the value.",
		Remedy: "Look it up in the application. If it is SERIALIZABLE, choose one writer, and do not notify in such a transaction."},
	{Kind: TypeOID, Level: Care,
		Cause: "The OIDs of these types differ between nodes. A driver that reads them once per pool uses wrong ones on other nodes.",
		Remedy: "Have the driver load types per connection. Or choose one writer, and reload the pool's types when its sessions " +
			"are ended: the OIDs change with the leader."},
	{Kind: RowAddress, Level: Care,
		Cause:  "A row's ctid differs between nodes. That is harmless within one transaction.",
		Remedy: "Between transactions, identify rows by their primary key."},
	{Kind: OtherSessions, Level: Care,
		Cause:  "pg_stat_activity, pg_locks and process ids describe one node. Sessions of other nodes are missing.",
		Remedy: "Monitoring should ask each node, or read mtm.sessions and mtm.locks. If the application decides by them, choose one writer."},
	{Kind: AdvisoryLockInFunction, Level: Care,
		Cause:  "If another node has an advisory lock that a function, trigger, view or DO takes, the statement waits and runs again.",
		Remedy: "Keep such a statement free of effects outside the database, or have the client take the lock in a statement of its own first."},
	{Kind: RowLockInFunction, Level: Care,
		Cause:  "If another node has a row that a function, trigger or DO locks with FOR UPDATE or a relative, the statement waits and runs again. One that cannot be repeated may get 40001.",
		Remedy: "Keep such a statement free of dynamic SQL and of effects outside the database, or have the client lock the row in a statement of its own first."},
	{Kind: DenseIDs, Level: Care,
		Cause:  "These set a sequence, and may expect certain ids next. With many writers, ids ascend but step by 16.",
		Remedy: "Read ids with RETURNING. Or choose one writer for the whole cluster before the sequences are created: their ids are then dense."},
	{Kind: TableLock, Level: Care,
		Cause:  "While DDL, TRUNCATE or LOCK TABLE waits for other nodes, a transaction block that writes the table may get 40001 instead of queuing.",
		Remedy: "Retry the transaction on 40001, or migrate while the table is not written. Or choose one writer."},
}
