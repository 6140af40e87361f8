package statement

import (
	"slices"
	"strings"
	"unicode/utf8"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/pgname"
)

// Effects are what code may do that bears on how its transaction commits, and that PostgreSQL does not show. They are read from the code's
// tokens, so they err towards too many: each only makes the gateway choose a slower way that is right in any case.
type Effects uint16

// The effects.
const (
	Unpreparable    Effects = 1 << iota // PostgreSQL refuses to prepare the transaction
	MakesTemporary                      // creates a temporary object
	LocksRows                           // locks rows with a locking clause that Statement.Select does not describe
	Undoes                              // rolls a subtransaction back, and with it the locks that show what it touched
	SessionLock                         // takes an advisory lock for the session
	TransactionLock                     // takes one for the transaction; with both on one key, it cannot be prepared
	Emits                               // writes a logical message, which no tag and no lock shows
	Writes                              // calls a VOLATILE function of the user's
	Unlocks                             // releases a session-level advisory lock
	UnlocksAll                          // releases all of them
	LocksTable                          // runs LOCK TABLE
	Obscure                             // runs something that cannot be read, and so may do anything
	WritesLarge                         // creates, changes or removes a large object
	Draws                               // takes a value from a sequence
	Lingers                             // does what no rollback undoes, so it must not run twice
	Sets                                // changes Code.Settings beyond its transaction
)

// Commands are statements in code that the gateway must know of beforehand.
type Commands uint16

// The commands.
const (
	Listens       Commands = 1 << iota // LISTEN
	ChangesRoles                       // a statement about roles or databases, for which no event trigger fires
	SetsSequence                       // a call of setval()
	Anonymous                          // the code is that of a client's DO
	Unlisted                           // it may use a relation that it does not name, or in a way that PostgreSQL's statistics do not count
	OpensSequence                      // a call of currval(), lastval() or setval(), whose sequence is not among the names
	SetsUnnamed                        // set_config() with a computed name, which may switch PostgreSQL's statistics off for a while
	SetsPath                           // it may change search_path or the role, if only for the transaction
	LocksNoWait                        // LOCK TABLE … NOWAIT, in a mode of TableLocks
	LocksWaiting                       // the same without NOWAIT
	ReadsComputed                      // it may read a relation whose name it computes
)

// AnyName in a Code stands for a name that is computed at run time. No name or operator is spelled so.
const AnyName = "(any)"

// Code is what the text of a statement or function tells of its effects. Names are as CodeName gives them, sorted, each once.
type Code struct {
	Effects Effects  // its own, and those of PostgreSQL's functions that it calls
	Calls   []string // names that a parenthesis follows
	Names   []string // other names, which may be those of views; of a statement, only if it is a Read
	Targets []string // those other names, if it is no Read
	Locked  []string // with LocksRows: see lockedNames

	Written  []string // the relations that it changes
	Fields   []string // what calls a function without a parenthesis: names behind a dot, and operators beyond SQL's own
	Settings []string // with Sets: their names, in lower case
	Commands Commands

	Changed []string // those of Written in which it may update or delete rows, so that foreign keys act
	Queried []string // the names that may be those of relations whose rows it reads
	Scanned []string // the same for one INSERT, UPDATE, DELETE or MERGE, which never has parallel workers

	Flags   Flags    // only those that are declared for code
	Inserts []Insert // its INSERT and COPY FROM
	Values  []Value  // the sequence values that it may take over from an earlier statement
}

// Has reports whether all of f is set.
func (c *Code) Has(f Flags) bool { return c.Flags&f == f }

// Lists are all its lists of names, always in the same order.
func (c *Code) Lists() [10]*[]string {
	return [...]*[]string{&c.Calls, &c.Names, &c.Targets, &c.Locked, &c.Written, &c.Fields, &c.Settings, &c.Changed, &c.Queried, &c.Scanned}
}

// Timing says when the code of a statement runs.
type Timing uint8

// The timings.
const (
	Direct   Timing = iota // with the statement
	Stored                 // later: PREPARE, CREATE and ALTER only define it
	Prepared               // with the statement, which also runs one that PREPARE has defined
)

// builtinEffects are those of functions that come with PostgreSQL.
var builtinEffects = map[string]Effects{
	"pg_notify": Unpreparable, "pg_export_snapshot": Unpreparable, "triggered_change_notification": Unpreparable,
	"pg_logical_emit_message": Emits, "nextval": Draws,
	"pg_import_system_collations": Writes, // it writes a catalog even in a read-only transaction

	"pg_advisory_unlock": Unlocks, "pg_advisory_unlock_shared": Unlocks, "pg_advisory_unlock_all": UnlocksAll,
	"pg_advisory_lock": SessionLock, "pg_advisory_lock_shared": SessionLock, "pg_try_advisory_lock": SessionLock, "pg_try_advisory_lock_shared": SessionLock,
	"pg_advisory_xact_lock": TransactionLock, "pg_advisory_xact_lock_shared": TransactionLock,
	"pg_try_advisory_xact_lock": TransactionLock, "pg_try_advisory_xact_lock_shared": TransactionLock,
	"lo_creat": WritesLarge, "lo_create": WritesLarge, "lo_import": WritesLarge, "lo_from_bytea": WritesLarge, "lo_put": WritesLarge, "lo_unlink": WritesLarge,
	"lowrite": WritesLarge, "lo_truncate": WritesLarge, "lo_truncate64": WritesLarge, "lo_manage": WritesLarge,
}

// BuiltinEffects are those of PostgreSQL's own function whose CodeName is name.
func BuiltinEffects(name string) Effects { return builtinEffects[name] }

// CodeName is how an object of that name stands in a Code: the last word of it in lower case. A word that is not ASCII is empty,
// because a client spells it in its own encoding.
func CodeName(name string) string {
	lower := strings.TrimRightFunc(pgname.Fold(name), notInName)
	word := lower[strings.LastIndexFunc(lower, notInName)+1:]
	if strings.ContainsFunc(word, func(r rune) bool { return r >= utf8.RuneSelf }) {
		return ""
	}
	return strings.Clone(word)
}

func notInName(r rune) bool {
	return r != '_' && (r < 'a' || r > 'z') && (r < '0' || r > '9') && r < 0x80
}

func (c *Code) tidy() {
	c.Inserts, c.Values = tidy(c.Inserts, compareInserts), TidyValues(c.Values)
	for _, names := range c.Lists() {
		slices.Sort(*names)
		*names = slices.Clone(slices.Compact(*names))
	}
}

// effects fills s.Body. The strings of DO, and of a routine's definition, are code; any other is data.
func effects(w words, s *Statement) {
	c := &s.Body
	switch {
	case w.At(0) == t.Token_IMPORT_P: // it opens a transaction on the foreign server
		c.Effects = Unpreparable
	case w.At(0) == t.Token_NOTIFY:
		c.Flags = RunsNotify
	case s.Kind == Savepoint && w.Has(t.Token_TO):
		c.Effects = Undoes
	case s.Kind == DDL && w.At(w.Find(t.Token_LARGE_P)+1) == t.Token_OBJECT_P:
		c.Effects = WritesLarge
		return
	case s.Kind == DDL && s.Verb != "" && s.Verb != "create" && s.Verb != "alter" && w.At(0) != t.Token_REFRESH:
		return
	case w.At(0) == t.Token_DISCARD && !s.Has(DiscardsAll):
		c.Commands = Unlisted
	case w.At(0) == t.Token_DO, s.Has(Routine):
		c.read(w, 1)
	case w.Among(0, t.Token_SET, t.Token_RESET), s.Has(DiscardsAll):
		c.readSet(w)
	case s.ReadsOrWrites(), s.Kind == Read, w.At(0) == t.Token_PREPARE:
		if c.read(w, 0); s.Kind == DDL && w.Has(t.Token_NOTIFY) { // a rule
			c.Effects |= Unpreparable
		}
		if s.Kind != Read || w.At(0) == t.Token_DECLARE { // any other Read has an insert or a locking clause only behind a plain EXPLAIN
			c.readCollisions(w)
		}
	}
	if c.tidy(); s.Kind != Read {
		c.Targets, c.Names = c.Names, nil
	}
	if s.Has(PlainDML) {
		c.Scanned, c.Queried = c.Queried, nil
	}
	if w.At(0) == t.Token_DO {
		classifyDo(s)
	}
	switch {
	case defines(w, s):
		s.Timing = Stored
	case s.ReadsOrWrites() && w.Has(t.Token_EXECUTE):
		s.Timing = Prepared
	}
}

// defines reports whether the code in a statement is stored for later, and does not run now.
func defines(w words, s *Statement) bool {
	switch w.At(0) {
	case t.Token_PREPARE:
		return s.Kind == Session
	case t.Token_CREATE:
		kind := w.Find(t.Token_TABLE, t.Token_MATERIALIZED)
		return kind < 0 || kind > 3 || !w.Has(t.Token_SELECT, t.Token_EXECUTE) && w.At(w.nextOuter(kind, t.Token_AS)) != t.Token_AS // else it fills a table or view
	case t.Token_ALTER:
		return true
	}
	return false
}
