package plan

import (
	"strings"

	"mtm/coordinator/turns"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// Status is the transaction status that a ReadyForQuery message reports.
type Status byte

// The transaction statuses of PostgreSQL's protocol: no transaction, in a transaction block, and in a failed block.
const (
	Idle    Status = 'I'
	InBlock Status = 'T'
	Failed  Status = 'E'
)

// State is what the gateway knows of one session in PostgreSQL: its settings, its transaction status, and what its open block has done.
type State struct {
	Node     Node
	Settings Settings
	ReadOnly ReadOnlyDefault

	// Status is the status in the last ReadyForQuery.
	Status Status
	// Began is true while PostgreSQL is in a transaction block, even if no ReadyForQuery has reported that yet.
	Began bool
	// Undone is true if the last statement failed or was a rollback, so that the SETs of a transaction that ends now count as reverted.
	Undone bool
	Block  Block
	// Turn says under which conditions the coming statements run. It is zero until the session has asked for the turn for them.
	Turn turns.Verdict

	// Temporary is true if the session has done something that makes PREPARE TRANSACTION fail, usually creating a temporary object. Each commit then
	// checks whether it used one, and if so commits unprepared. Temporary and all fields below it persist across transactions.
	Temporary bool
	// SessionLocks is true if the session may hold session-level advisory locks.
	SessionLocks bool
	// Lingered is true if the last attempt of a request has done more than its statements show, and so must not be repeated: it has fired event
	// triggers that leave a trace, or its procedure has ended a transaction.
	Lingered bool
	// SetCount increases whenever a setting may have been set, even to the same value. DDL replication reuses its list of the session's settings
	// while the count is unchanged, since reading pg_settings is slow.
	SetCount int
	// prepared has the functions, tables and side effects of all statements that PREPARE has defined, from which the gateway predicts what an EXECUTE
	// does.
	prepared  keptCode
	saved     savedSettings
	private   privateCode
	temporary temporary
	// hidesPrepared is true if a function may have run a PREPARE that the gateway did not see. After an EXECUTE, a commit must then find the tables
	// used in pg_locks.
	hidesPrepared bool
	uses          graph.Session // how the session's code may have used its state
}

// Node is the information from outside the session that planning needs: the cached catalog and the state of the local node.
type Node struct {
	Catalog      *catalog.Snapshot
	ClusterLocks bool // advisory locks, row locks and SERIALIZABLE are enforced across nodes
	LastingLocks bool // the session holds a cluster-wide session-level advisory lock, and so is favored in conflicts
	// Refuses is true if the node currently refuses this client's reads and writes.
	Refuses      bool
	LargeObjects Sending
	DiskFull     bool
	Lags         bool // the node may lack acknowledged commits, so the session must wait for them before it reads
}

// Block is what the open transaction block has done.
type Block struct {
	// ReadOnly is true if the block was begun READ ONLY, and nothing has run that could have made it writable.
	ReadOnly bool
	// Native is true if PostgreSQL itself began the block, by AND CHAIN. Its modes then survive an error, so the gateway need not emulate the next
	// AND CHAIN.
	Native bool
	// Chain has the isolation level and modes of a block that the gateway began in place of a COMMIT AND CHAIN. If the block fails, a ROLLBACK AND
	// CHAIN begins the next one with them.
	Chain string
	// DDL is true if the block has run a DDL statement that the other nodes must run too.
	DDL bool
	// Temporary is true if PostgreSQL is expected to refuse to prepare the block.
	Temporary bool
	// Locked is true if the block has run LOCK TABLE, so that its commit must report its table locks to the other nodes.
	Locked  bool
	Effects statement.Effects
	// Commands flags commands such as setval() in the transaction's statements, functions or triggers. After a setval(), the commit must find the
	// sequence that was set, and report it to the other nodes.
	Commands statement.Commands

	tags    tags
	defined keptCode // the code of the functions, triggers and rules that the block has created
	called  []string // the user functions that the block calls by name, which are blamed if PREPARE TRANSACTION fails
	// fired has the side effects, such as advisory locks, that the transaction may have had through triggers and the like. Its commit checks for
	// them.
	fired        statement.Effects
	firstCatalog *catalog.Snapshot // the cached catalog at the block's first read or write, to detect DDL committed since
	ran          ran
	uses         graph.Session
	descriptors  bool // the block may have opened a descriptor of a large object

	sets []string // the settings that the block may have changed, to be restored if it is aborted after PREPARE
	// setsUnknown is true if the transaction may have changed settings whose names the gateway does not know, and so cannot restore after an abort.
	setsUnknown bool
}

// tags records which kinds of statements a block has run, mostly from their command tags, so that its commit can often tell without a query whether
// it must go to all nodes.
type tags uint8

const (
	tagRan   tags = 1 << iota // the transaction has run a statement that may have written
	tagWrote                  // the transaction has run a statement that is known to have written
	// tagForgot means that the transaction has run RESET, which may have cleared mtm.ddl_nested, the setting that records DDL run by a function. If
	// the transaction has an ID, it therefore commits on all nodes to be safe.
	tagForgot
	tagAlters // the transaction has run ALTER, DO or CALL, so its commit checks for writes to system catalogs
	tagLocks  // the transaction has run TRUNCATE or LOCK TABLE, and so is favored in conflicts between nodes
	tagSet    // the transaction has run a statement that may have changed a setting
)

func (b *Block) saw(t tags) bool { return b.tags&t != 0 }

// Ran reports whether the block has run a statement that may have written, and so may have fired triggers.
func (b *Block) Ran() bool { return b.saw(tagRan) }

// LocksTables reports whether the block has run DDL, TRUNCATE or LOCK TABLE.
func (b *Block) LocksTables() bool { return b.DDL || b.saw(tagLocks) }

// Ready records the status of a ReadyForQuery.
func (s *State) Ready(status Status) {
	s.Status, s.Began = status, status != Idle
	if status == Idle {
		if s.Block.saw(tagSet) { // the end of the transaction reverts any SET LOCAL, which counts as a change of settings
			s.SetCount++
		}
		s.Block, s.saved.stale = Block{}, s.saved.stale || s.saved.changed && !s.Undone
	}
}

// Completed records that a statement of the client or the gateway has ended with the command tag tag. chain is true if the statement says AND
// CHAIN. Completed reports whether a new transaction starts here, as it does after the first BEGIN and after a commit.
func (s *State) Completed(tag string, chain bool) (begun bool) {
	s.Undone = tag == "ROLLBACK"
	switch tag {
	case "BEGIN", "START TRANSACTION":
		begun, s.Began = !s.Began, true
		s.Begins()
	case "COMMIT", "PREPARE TRANSACTION":
		// The transaction has ended and kept its SETs, so any saved values of those settings are out of date. The tag ROLLBACK may come from ROLLBACK
		// TO SAVEPOINT, so a rollback is noticed only at ReadyForQuery.
		begun, s.Began, s.saved.stale = true, chain, s.saved.stale || s.saved.changed
	}
	return begun
}

// NoteTag records from the command tag of a client's statement whether the block wrote or locked tables, which decides whether it commits on all
// nodes. read tells COPY TO from COPY FROM, whose tags are the same.
func (s *State) NoteTag(tag string, read bool) {
	seen := tagRan
	if Changes(tag) && !strings.HasSuffix(tag, " 0") {
		seen |= tagWrote
	}
	switch word, _, _ := strings.Cut(tag, " "); word {
	case "SET", "SHOW", "BEGIN", "START", "SAVEPOINT", "RELEASE", "ROLLBACK", "COMMIT", "DECLARE", "CLOSE", "":
		return
	case "PREPARE", "DEALLOCATE", "DISCARD", "LISTEN", "UNLISTEN", "NOTIFY":
		if tag == "DISCARD ALL" { // DISCARD ALL cannot run in a block, so no rollback undoes it
			s.temporary.discard(s.Temporary)
			s.Temporary = false
		}
		return
	case "RESET":
		seen = tagForgot
	case "ALTER", "DO", "CALL":
		seen |= tagAlters
	case "LOCK":
		seen |= tagLocks
	case "TRUNCATE":
		seen |= tagLocks | tagWrote
	case "COPY":
		if !read {
			seen |= tagWrote
		}
	}
	s.Block.tags |= seen
}

// Changes reports whether tag is the command tag of an INSERT, UPDATE, DELETE or MERGE.
func Changes(tag string) bool {
	word, _, _ := strings.Cut(tag, " ")
	return word == "INSERT" || word == "UPDATE" || word == "DELETE" || word == "MERGE"
}

// Runs records the possible effects of st, which is about to be sent to PostgreSQL.
func (s *State) Runs(st Statement) {
	b := &s.Block
	s.noteEffects(st)
	s.notePrivate(st.Statement)
	switch st.Kind {
	case statement.Session:
		b.ReadOnly = false // a SET may make the block writable
		s.ReadOnly.note(st)
	case statement.Unknown: // the gateway has no text to analyze, as for a fast-path FunctionCall, so assume a write
		b.ReadOnly, b.descriptors = false, true
		b.Effects |= statement.WritesLarge
		b.tags |= tagRan
	case statement.Write, statement.CopyFrom:
		b.tags |= tagRan
	}
	if st.Has(statement.Temporary) {
		// This transaction must commit without PREPARE TRANSACTION. After a temporary object, the session's later commits check whether they must
		// too, but not after LISTEN, UNLISTEN or NOTIFY, because every connection pool sends UNLISTEN.
		s.Temporary, b.Temporary = s.Temporary || st.Kind != statement.Session, true
	}
	b.Locked = b.Locked || st.Locks != nil && st.Locks.Explicit
}

// BeginStep returns the BEGIN with which the gateway opens a block around a client's statement. The block is writable unless the client's own
// default is read-only.
func (s *State) BeginStep() Step {
	if s.ReadOnly.Current {
		return beginDefault
	}
	return begin
}
