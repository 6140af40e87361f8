package plan

import (
	"strings"

	"mtm/sql/gateway/internal/catalog"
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
	// Undone is true if the last statement failed or was a rollback.
	Undone bool
	Block  Block

	// Temporary is true if the session has done something that makes PREPARE TRANSACTION fail, usually creating a temporary object. A later
	// transaction fails only if it uses such an object, so each commit must check. Temporary and all fields below it persist across transactions.
	Temporary bool
	// SessionLocks is true if the session may hold session-level advisory locks.
	SessionLocks bool
	// Lingered is true if the last attempt of a request may have done something that a rollback does not undo.
	Lingered bool
	// SetCount increases whenever a setting may have been set, even to the value that it already had.
	SetCount int
	// prepared has the code of the statements that PREPARE has defined.
	prepared  keptCode
	saved     savedSettings
	private   privateCode
	temporary temporary
	// hidesPrepared is true if a function may have run PREPARE, so that the field prepared may lack the code that an EXECUTE runs.
	hidesPrepared bool
}

// Node is the information from outside the session that planning needs: the cached catalog and the state of the local node.
type Node struct {
	Catalog      *catalog.Snapshot
	ClusterLocks bool // advisory locks, row locks and SERIALIZABLE are enforced across nodes
	LastingLocks bool // the session holds a cluster-wide session-level advisory lock
	// Refuses is true if the node currently refuses this client's reads and writes.
	Refuses      bool
	LargeObjects Sending
	Lags         bool // the node may lack acknowledged commits, so the session must wait for them before it reads
}

// Block is what the open transaction block has done.
type Block struct {
	// ReadOnly is true if the block was begun READ ONLY, and nothing has run that could have made it writable.
	ReadOnly bool
	// Native is true if PostgreSQL itself began the block, by AND CHAIN.
	Native bool
	// Chain has the isolation level and modes with which the gateway began the block, if it did so to emulate AND CHAIN.
	Chain string
	// DDL is true if the block has run a DDL statement that the other nodes must run too.
	DDL bool
	// Temporary is true if PostgreSQL is expected to refuse to prepare the block.
	Temporary bool
	// Locked is true if the block has run LOCK TABLE.
	Locked  bool
	Effects statement.Effects
	// Commands flags the commands that need special handling, such as LISTEN or setval(), that the transaction's statements, functions or triggers
	// contain.
	Commands statement.Commands

	tags    tags
	defined keptCode // the code of the functions, triggers and rules that the block has created
	called  []string // the user functions that the block's statements call by name
	// fired has the side effects, such as notifications, that the transaction may have had indirectly, through triggers and the like.
	fired        statement.Effects
	firstCatalog *catalog.Snapshot // the catalog snapshot at the block's first read or write
	ran          ran

	sets []string // the settings that the block may have changed for the session
	// setsUnknown is true if the transaction may have changed settings whose names the gateway does not know, and so cannot restore after an abort.
	setsUnknown bool
}

// tags is a set of flags that summarize which kinds of statements a block has run, mostly taken from their command tags.
type tags uint8

const (
	tagRan   tags = 1 << iota // the transaction has run a statement that may have written
	tagWrote                  // the transaction has run a statement that is known to have written
	// tagForgot means that the transaction has run RESET. That may have cleared the setting mtm.ddl_nested, by which the commit learns that a
	// function has run DDL. If the transaction has an ID, it therefore commits on all nodes to be safe.
	tagForgot
	tagAlters // the transaction has run ALTER, DO or CALL, which may write system catalogs
	tagLocks  // the transaction has run TRUNCATE or LOCK TABLE
	tagSet    // the transaction has run a statement that may have changed a setting
)

func (b *Block) saw(t tags) bool { return b.tags&t != 0 }

// Ran reports whether a statement has run that may have written.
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
		// The transaction has ended. The tag ROLLBACK does not prove that, because ROLLBACK TO SAVEPOINT has it too, so it has no case here.
		begun, s.Began, s.saved.stale = true, chain, s.saved.stale || s.saved.changed
	}
	return begun
}

// NoteTag records what the block did, according to the command tag of a client's statement. read is true if the statement looks like a read.
func (s *State) NoteTag(tag string, read bool) {
	seen := tagRan
	switch word, count, _ := strings.Cut(tag, " "); word {
	case "INSERT", "UPDATE", "DELETE", "MERGE":
		if !strings.HasSuffix(count, " 0") && count != "0" {
			seen |= tagWrote
		}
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
		b.ReadOnly = false
		b.Effects |= statement.WritesLarge
		b.tags |= tagRan
	case statement.Write, statement.CopyFrom:
		b.tags |= tagRan
	}
	if st.Has(statement.Temporary) {
		// This transaction cannot be prepared. A temporary object also makes the session's later commits check for that. LISTEN, UNLISTEN and NOTIFY
		// do not, because every connection pool sends UNLISTEN.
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
