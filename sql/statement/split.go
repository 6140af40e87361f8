package statement

import (
	"sync/atomic"

	"mtm/internal/pg/sqltoken"
)

// MaxText is the longest text, in bytes, that is given to the lexer.
const MaxText = sqltoken.MaxText

// Statement is one statement of a string.
type Statement struct {
	Kind  Kind
	Flags Flags
	Start int // byte where its first token begins
	End   int // byte after its last token; the semicolon is not part of it

	Target       string // DDL: the table or view it is about, as written; empty if that is not plain
	GID          string // PrepareTx, FinishPrepared: the name, if it is a plain literal
	Why          string // Refused: what the client is told
	Code         string // … its SQLSTATE; empty: 0A000
	Hint         string // … and what he can do
	ClusterIndex string // DDL: the index of CLUSTER or REPACK … USING, as written
	Runs         string // DDL: CREATE TABLE … AS EXECUTE: the name of the prepared statement
	Prepares     string // Session: PREPARE: the name of the prepared statement; empty: not known
	OnLogin      string // DDL: CREATE EVENT TRIGGER … ON login: its function, as CodeName gives it
	Verb         string // DDL: the first word, in lower case; Begin: its tag, in lower case

	Clauses string // DDL: the facts that only its text has, as schema mtm names them

	Locks *TableLocks // DDL, LOCK TABLE and TRUNCATE: the table locks that its text shows; nil: none

	Analysis *Analysis // Local: what it collects statistics of; nil: nothing

	Channel string // LISTEN: its channel, as PostgreSQL reads it in UTF-8; empty: not known

	Calls []string // Read: the functions that it calls by name, each once, as CalledAs gives them; empty: by a name that is not known

	Select *LockingSelect // Write: what it locks, if it is a SELECT with a locking clause at its top level

	Query *Query // nil: it is no query or DML statement, or has neither names nor locking clauses

	Body   Code   // what it may do out of sight
	Timing Timing // … and when

	// Hide changes the text that the statement was found in. Read: so that what is ours does not show in the catalog. DDL: CONCURRENTLY
	// becomes blanks.
	Hide []Patch
	// Locking changes that text too, but only while locks hold across nodes. Its patches overlap neither each other nor those of Hide.
	Locking []Patch
	// Like is where CREATE TABLE says LIKE and the name of a table, which Target is, and no INCLUDING; its Text is that. Len is 0 otherwise.
	Like Patch
	// Several are the names in a DROP TABLE, VIEW, SEQUENCE or INDEX of more than one, as written, and SeveralAt is where they stand.
	Several   []string
	SeveralAt Patch
	// Without is such a change for REFRESH MATERIALIZED VIEW CONCURRENTLY, which uses a temporary table: it is needed if that
	// cannot be prepared.
	Without []Patch

	seen  atomic.Bool
	wrote atomic.Bool  // a Read that PostgreSQL refused with 25006
	slow  atomic.Int32 // executions left for which Slow is true
}

// slowFor is for how many executions a statement that took long is expected to take long again.
const slowFor = 64

// Text is the statement itself, out of the text that it was found in.
func (s *Statement) Text(text string) string { return text[s.Start:s.End] }

// Wrote reports whether MarkWrote was called: the statement looks like a read and is none.
func (s *Statement) Wrote() bool { return s.wrote.Load() }

// MarkWrote remembers that PostgreSQL would not run the statement in a read-only transaction.
func (s *Statement) MarkWrote() { s.wrote.Store(true) }

// Seen reports whether it was asked before: how long a statement takes is not known the first time.
func (s *Statement) Seen() bool { return s.seen.Swap(true) }

// Slow reports whether the statement took long lately, and counts that one execution down.
func (s *Statement) Slow() bool { return s.slow.Load() > 0 && s.slow.Add(-1) >= 0 }

// MarkSlow remembers that the statement took long.
func (s *Statement) MarkSlow() { s.slow.Store(slowFor) }

// Split finds the statements of text. ok is false when the lexer refuses it, or it is longer than MaxText: it may then
// hold any number of statements, of any kind. Empty statements are left out.
func Split(text string) (stmts []*Statement, ok bool) {
	all, ok := lex(text)
	if !ok {
		return nil, false
	}
	for one := range all.Statements() {
		s := classify(words{one}, 0)
		s.Start, s.End = one.Tokens[0].Start, one.Tokens[len(one.Tokens)-1].End
		stmts = append(stmts, s)
	}
	return stmts, true
}
