package advise

import "mtm/sql/schema"

// Level says what a finding asks of the application.
type Level string

// The levels, gravest first.
const (
	Refused   Level = "refused"          // fails in a cluster, also with one writer
	OneWriter Level = "needs one writer" // goes wrong with many writers
	Care      Level = "needs care"       // works with many writers, on a condition that the database does not show
)

// Kind names a cause. The values are part of the interface.
type Kind string

// The kinds. The table advice has the meaning of each.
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
	Upsert                 Kind = "upsert"
	ConditionalUpdate      Kind = "conditional-update"
	DenseIDs               Kind = "dense-ids"
	TableLock              Kind = "table-lock"

	// notifies is reported as SerializableNotify, and only if something is Serializable.
	notifies Kind = "notifies"
)

const (
	chooseOne  = "Choose one writer"
	retryOrOne = "Retry the transaction on 40001, or send the statement outside a block, where the gateway retries it. Or choose one writer."
)

// advice has a finding of each kind, without objects, in the order of a report.
var advice = []Finding{
	{Kind: CommitInProcedure, Level: Refused,
		Cause:  "COMMIT or ROLLBACK inside a procedure or DO fails with 2D000, also with one writer.",
		Remedy: "Move the loop to the client, and call the procedure once per transaction."},
	{Kind: SerializableNotify, Level: Refused,
		Cause:  "SERIALIZABLE is in use, and these notify. A SERIALIZABLE transaction that writes and notifies fails with 0A000, also with one writer.",
		Remedy: "If a SERIALIZABLE transaction runs one of these, use REPEATABLE READ for it, or notify after its commit."},
	{Kind: OIDDependent, Level: Refused,
		Cause:  "These depend on OIDs, as the hash of an enum does, so each node would place or compute rows differently. Defining one fails with 0A000, also with one writer.",
		Remedy: schema.OIDDependentFix},

	{Kind: TransactionID, Level: OneWriter,
		Cause:  "Each node counts transaction ids by itself. Ids and snapshots of different nodes cannot be compared, so a reader that follows them skips rows.",
		Remedy: chooseOne + " for the whole cluster: ids then do not go back when the leader changes. Routing one role does not ensure that."},
	{Kind: RowVersion, Level: OneWriter,
		Cause:  "A row's xmin and xmax differ between nodes, so a token that was read on one node does not match on another.",
		Remedy: "Use a version column. Or choose one writer; tokens then fail to match only after the leader has changed."},
	{Kind: UnloggedTable, Level: OneWriter,
		Cause:  "Rows of an unlogged table stay on the node that wrote them, and its keys are unique only there.",
		Remedy: "Run ALTER TABLE ... SET LOGGED. Or choose one writer; the rows then vanish when the leader changes."},
	{Kind: AdvisoryLockInFunction, Level: OneWriter,
		Cause:  "An advisory lock that a function, trigger, view or DO takes does not wait for other nodes: one of two transactions gets 40001.",
		Remedy: chooseOne + ". Or have the client take the lock in a statement of its own first, or retry on 40001."},
	{Kind: RowLockInFunction, Level: OneWriter,
		Cause:  "FOR UPDATE and its relatives in a function, trigger or DO, or in a view that those use, do not wait for other nodes: both sessions get the row, and one gets 40001.",
		Remedy: chooseOne + ". Or have the client send the locking clause, which then waits across nodes, or retry on 40001."},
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
	{Kind: Upsert, Level: Care,
		Cause:  "INSERT ... ON CONFLICT does not wait for other nodes. Of two transaction blocks that write the same key, one gets 40001.",
		Remedy: retryOrOne},
	{Kind: ConditionalUpdate, Level: Care,
		Cause:  "An UPDATE that tests the column it sets succeeds on two nodes at once. In a transaction block, the loser gets 40001 instead of no row.",
		Remedy: retryOrOne},
	{Kind: DenseIDs, Level: Care,
		Cause:  "These set a sequence, and may expect certain ids next. With many writers, ids ascend but step by 16.",
		Remedy: "Read ids with RETURNING. Or choose one writer for the whole cluster before the sequences are created: their ids are then dense."},
	{Kind: TableLock, Level: Care,
		Cause:  "While DDL, TRUNCATE or LOCK TABLE waits for other nodes, a transaction block that writes the table may get 40001 instead of queuing.",
		Remedy: "Retry the transaction on 40001, or migrate while the table is not written. Or choose one writer."},
}
