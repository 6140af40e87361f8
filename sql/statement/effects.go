package statement

import (
	"regexp"
	"slices"
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"
)

// Effects are what code may do that bears on how its transaction commits, and that PostgreSQL does not show. They are read from the code's
// text, so they err towards too many: each only makes the gateway choose a slower way that is right in any case.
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
	Obscure                             // has a name that PostgreSQL reads otherwise than it is written
	WritesLarge                         // creates, changes or removes a large object
	Draws                               // takes a value from a sequence
)

// Code is what the text of a statement or function tells of its effects. Names are as CalledAs gives them, sorted, each once.
type Code struct {
	Effects Effects  // its own, and those of PostgreSQL's functions that it calls
	Calls   []string // names that a parenthesis follows
	Names   []string // other names, which may be those of views; of a statement, only if it is a Read
	Targets []string // those other names, if it is no Read
	Locked  []string // with LocksRows: see lockedNames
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
	"pg_advisory_unlock": Unlocks, "pg_advisory_unlock_shared": Unlocks, "pg_advisory_unlock_all": UnlocksAll,
	"pg_advisory_lock": SessionLock, "pg_advisory_lock_shared": SessionLock, "pg_try_advisory_lock": SessionLock, "pg_try_advisory_lock_shared": SessionLock,
	"pg_advisory_xact_lock": TransactionLock, "pg_advisory_xact_lock_shared": TransactionLock,
	"pg_try_advisory_xact_lock": TransactionLock, "pg_try_advisory_xact_lock_shared": TransactionLock,
	"lo_creat": WritesLarge, "lo_create": WritesLarge, "lo_import": WritesLarge, "lo_from_bytea": WritesLarge, "lo_put": WritesLarge, "lo_unlink": WritesLarge,
	"lowrite": WritesLarge, "lo_truncate": WritesLarge, CalledAs("lo_truncate64"): WritesLarge, "lo_manage": WritesLarge,
}

// BuiltinEffects are those of PostgreSQL's own function whose CodeName is name.
func BuiltinEffects(name string) Effects { return builtinEffects[name] }

// phrases find statements with effects in source text that is in lower case, also inside strings, which may be executed. A pattern is tried
// only if the text has its word.
var phrases = []struct {
	word    string
	pattern *regexp.Regexp
	effects Effects
}{
	{"notify", regexp.MustCompile(`\bnotify\s+(?:["%']|[^\s;,'$]+\s*(?:[;,'$]|--|/\*|$))`), Unpreparable},
	{"listen", regexp.MustCompile(`\b(?:un)?listen\s+(?:["%']|[^\s;,'$]+\s*(?:[;'$]|--|/\*|$))`), Unpreparable},
	{"hold", regexp.MustCompile(`\bwith\s+hold\b`), Unpreparable},
	{"concurrently", regexp.MustCompile(`\bview\s+concurrently\b`), Unpreparable},
	{"for", lockingPhrase, LocksRows},
	{"temp", regexp.MustCompile(`\b(?:create|replace|local|global|into)\s+temp(?:orary)?\b|\bpg_temp"?\s*\.`), Unpreparable | MakesTemporary},
	{"lock", regexp.MustCompile(`(?:^|[;'$\n]|\*/|\b(?:begin|then|else|loop)\s)\s*lock\s+(?:table\b|only\b|["%']|[^\s;,]+\s*(?:[;,'$]|(?:in|nowait)\b|$))`), LocksTable},
	{"exception", regexp.MustCompile(`\bexception\s*(?:when\b|--|/\*)`), Undoes},
	{"large", regexp.MustCompile(`\blarge\s+object\b`), WritesLarge},
	{`u&"`, regexp.MustCompile(`u&"`), Obscure},
}

// ReadCode reads the source of a function or DO block, in any language.
func ReadCode(source string) Code {
	var c Code
	lower := strings.ToLower(source)
	for _, p := range phrases {
		if strings.Contains(lower, p.word) && p.pattern.MatchString(lower) {
			c.Effects |= p.effects
		}
	}
	if c.Effects&LocksRows != 0 {
		c.Locked = lockedNames(lower)
	}
	for rest := lower; ; {
		start := strings.IndexFunc(rest, func(r rune) bool { return !notInName(r) })
		if start < 0 {
			break
		}
		rest = rest[start:]
		n := strings.IndexFunc(rest, notInName)
		if n < 0 {
			n = len(rest)
		}
		c.add(rest[:n], strings.HasPrefix(strings.TrimLeft(rest[n:], "\" \t\r\n"), "("))
		rest = rest[n:]
	}
	c.tidy()
	return c
}

// CodeName is how an object of that name stands in a Code: the last word of it in lower case, as CalledAs gives that.
func CodeName(name string) string {
	lower := strings.TrimRightFunc(strings.ToLower(name), notInName)
	return CalledAs(lower[strings.LastIndexFunc(lower, notInName)+1:])
}

func notInName(r rune) bool {
	return r != '_' && (r < 'a' || r > 'z') && (r < '0' || r > '9') && r < 0x80
}

func (c *Code) add(name string, called bool) {
	if len(name) > maxIdentifier || len(name) > 2 && name[1:3] == `&"` {
		c.Effects |= Obscure
	}
	name = CodeName(name)
	c.Effects |= builtinEffects[strings.TrimSuffix(strings.TrimPrefix(name, "be_"), "_with_oid")] & WritesLarge // also as (1).f, or by its symbol
	if called {
		c.Effects |= builtinEffects[name]
		c.Calls = append(c.Calls, name)
	} else {
		c.Names = append(c.Names, name)
	}
}

func (c *Code) tidy() {
	slices.Sort(c.Calls)
	slices.Sort(c.Names)
	slices.Sort(c.Targets)
	c.Targets = slices.Clone(slices.Compact(c.Targets))
	c.Calls, c.Names = slices.Clone(slices.Compact(c.Calls)), slices.Clone(slices.Compact(c.Names))
}

// effects fills s.Body. The strings of DO, and of a routine's definition, are code; any other is data.
func effects(w words, s *Statement) {
	c := &s.Body
	switch {
	case w.at(0) == t.Token_IMPORT_P: // it opens a transaction on the foreign server
		c.Effects = Unpreparable
	case s.Kind == Savepoint && w.has(t.Token_TO):
		c.Effects = Undoes
	case s.Kind == DDL && w.at(w.find(t.Token_LARGE_P)+1) == t.Token_OBJECT_P:
		c.Effects = WritesLarge
		return
	case s.Kind == DDL && s.Verb != "" && s.Verb != "create" && s.Verb != "alter":
		return
	case w.at(0) == t.Token_DO, s.Has(Routine):
		*c = ReadCode(w.text[w.tokens[0].Start:w.tokens[len(w.tokens)-1].End])
		c.Targets = c.Names
		c.Names = nil
	case s.ReadsOrWrites(), s.Kind == Read, w.at(0) == t.Token_PREPARE:
		for i, tok := range w.tokens {
			called := w.at(i+1) == '('
			switch {
			case tok.Code == t.Token_SCONST || !named(w.word(i)):
			case called || s.Kind == Read:
				c.add(w.word(i), called)
			default:
				c.Targets = append(c.Targets, CodeName(w.word(i)))
			}
			if tok.Code == t.Token_NOTIFY && s.Kind == DDL { // a rule
				c.Effects |= Unpreparable
			}
		}
		c.tidy()
	}
	switch {
	case defines(w, s):
		s.Timing = Stored
	case s.ReadsOrWrites() && w.has(t.Token_EXECUTE):
		s.Timing = Prepared
	}
}

// defines reports whether the code in a statement is stored for later, and does not run now.
func defines(w words, s *Statement) bool {
	switch w.at(0) {
	case t.Token_PREPARE:
		return s.Kind == Session
	case t.Token_CREATE:
		kind := w.find(t.Token_TABLE, t.Token_MATERIALIZED)
		return kind < 0 || kind > 3 || !w.has(t.Token_SELECT, t.Token_EXECUTE) // else it fills a table or view
	case t.Token_ALTER:
		return true
	}
	return false
}
