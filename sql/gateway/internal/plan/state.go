package plan

import (
	"strings"

	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/statement"
)

// Status is that of a transaction, as ReadyForQuery gives it.
type Status byte

// The values of Status.
const (
	Idle    Status = 'I'
	InBlock Status = 'T'
	Failed  Status = 'E'
)

// State is what is known of a session in PostgreSQL.
type State struct {
	Node     Node
	Settings Settings
	ReadOnly ReadOnlyDefault

	Status Status // at the last ReadyForQuery
	Began  bool   // PostgreSQL is in a transaction block, also where no ReadyForQuery has said so
	Undone bool   // what ran last has failed, or was rolled back
	Block  Block

	// These outlast transactions.
	Temporary    bool     // a transaction of this session may be one that cannot be prepared
	SessionLocks bool     // the session may hold advisory locks beyond its transactions
	Lingered     bool     // the last run of a request may have done what no rollback undoes
	SetCount     int      // how often a setting may have been set, if only to the value that it had
	prepared     keptCode // in the statements that PREPARE has defined
	saved        savedSettings
	private      privateCode
	temporary    temporary
	// hidesPrepared: a function may have run PREPARE, so prepared may lack what an EXECUTE runs.
	hidesPrepared bool
}

// Node is what plans need to know beyond their session.
type Node struct {
	Catalog      *catalog.Snapshot
	ClusterLocks bool // advisory locks, row locks and SERIALIZABLE hold across nodes
	LastingLocks bool // the session holds a cluster-wide lock of session level
	Refuses      bool // the node does not serve this client
	LargeObjects Sending
	Lags         bool // it may lack acknowledged commits, until the session waits for them
}

// Block is what the open transaction block has done.
type Block struct {
	ReadOnly  bool   // it was begun READ ONLY, and nothing has run that may have changed that
	Native    bool   // PostgreSQL began it, by AND CHAIN
	Chain     string // the characteristics with which the gateway began it, for AND CHAIN
	DDL       bool   // the other nodes must run a DDL statement
	Temporary bool   // PostgreSQL cannot prepare it, as far as can be told
	Locked    bool   // it has run LOCK TABLE
	Effects   statement.Effects
	Commands  statement.Commands // that its code, triggers included, is known to have

	tags     tags
	defined  keptCode          // in the functions, triggers and rules that it has created
	called   []string          // the user's functions that its statements name
	fired    statement.Effects // see graph.Facts
	judgedBy *catalog.Snapshot // at its first statement
	ran      ran

	sets        []string // the settings that it may have changed for the session
	setsUnknown bool     // and others
}

// tags is what the command tags of a block have shown.
type tags uint8

const (
	tagRan    tags = 1 << iota // a statement that may have written
	tagWrote                   // one that did
	tagForgot                  // RESET, which may have undone the setting that shows DDL in a function
	tagAlters                  // ALTER, DO or CALL
	tagLocks                   // TRUNCATE or LOCK TABLE
	tagSet                     // what State.SetCount counts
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
		if s.Block.saw(tagSet) { // a SET LOCAL ends
			s.SetCount++
		}
		s.Block, s.saved.stale = Block{}, s.saved.stale || s.saved.changed && !s.Undone
	}
}

// Completed records that a statement, the client's or the gateway's, ended with tag. chain: it says AND CHAIN. It reports whether a
// transaction has begun.
func (s *State) Completed(tag string, chain bool) (begun bool) {
	s.Undone = tag == "ROLLBACK"
	switch tag {
	case "BEGIN", "START TRANSACTION":
		begun, s.Began = !s.Began, true
		s.Begins()
	case "COMMIT", "PREPARE TRANSACTION": // a ROLLBACK may be one to a savepoint
		begun, s.Began, s.saved.stale = true, chain, s.saved.stale || s.saved.changed
	}
	return begun
}

// NoteTag learns from the tag of a client's statement what the block did. read: the statement looks like a read.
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
		if tag == "DISCARD ALL" { // which no block can undo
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

// Runs records what st, which is about to go to PostgreSQL, may do.
func (s *State) Runs(st Statement) {
	b := &s.Block
	s.noteEffects(st)
	s.notePrivate(st.Statement)
	switch st.Kind {
	case statement.Session:
		b.ReadOnly = false // a SET may make it writable
		s.ReadOnly.note(st)
	case statement.Unknown: // such as a call by the fast-path interface
		b.ReadOnly = false
		b.Effects |= statement.WritesLarge
		b.tags |= tagRan
	case statement.Write, statement.CopyFrom:
		b.tags |= tagRan
	}
	if st.Has(statement.Temporary) { // LISTEN, UNLISTEN and NOTIFY concern their own transaction only: every pool says UNLISTEN
		s.Temporary, b.Temporary = s.Temporary || st.Kind != statement.Session, true
	}
	b.Locked = b.Locked || st.Locks != nil && st.Locks.Explicit
}

// BeginStep opens a block of the gateway's, in which the client's statement may do what it may outside of one.
func (s *State) BeginStep() Step {
	if s.ReadOnly.Current {
		return beginDefault
	}
	return begin
}
