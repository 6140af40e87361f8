package plan

import (
	"cmp"
	"slices"

	"mtm"
	"mtm/sql/statement"
)

// Statement is a statement of the client.
type Statement struct {
	*statement.Statement
	Source   string   // the text in which it stands
	Types    []uint32 // the user's types that its Parse gives to parameters
	Writable bool     // it is a BEGIN, which PostgreSQL has with READ WRITE added
}

// Statements that stand for no text that was read.
var (
	// Unread is one of which nothing is known. It runs alone, and as if it wrote.
	Unread = Statement{Statement: &statement.Statement{Kind: statement.Unknown}}
	// LargeCall is a call of a function for large objects, by the fast-path interface.
	LargeCall = Statement{Statement: &statement.Statement{Kind: statement.Unknown}}
	// Empty does nothing.
	Empty = Statement{Statement: &statement.Statement{Kind: statement.Session}}
	// Unreadable is transaction control in a text that the lexer does not take.
	Unreadable = Refused(ErrUnreadable)
)

// ErrUnreadable is the error of Unreadable.
var ErrUnreadable = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "transaction control in a query that the gateway cannot parse", Hint: "Send it by itself, without comments.",
}

// Refused is a statement that is answered with e.
func Refused(e *mtm.Error) Statement {
	return Statement{Statement: &statement.Statement{Kind: statement.Refused, Code: e.Code, Why: e.Msg, Hint: e.Hint}}
}

// Splitter is statement.Split, or a cache of it.
type Splitter func(text string) ([]*statement.Statement, bool)

// Read appends the statements of text to stmts: at least one. Their Source is what PostgreSQL is to be sent, with Patches applied.
//
// If ok is false, the text was not read, and one statement stands for it. It may hold several, a COMMIT among them, so it must reach
// PostgreSQL as a Parse, which refuses several.
func (pl *Planner) Read(stmts []Statement, text string, split Splitter) (_ []Statement, ok bool) {
	found, ok := pl.split(text, split)
	if !ok {
		bare, control := statement.Control(text)
		if !control {
			return append(stmts, unread(text)), false
		}
		if found, ok = pl.split(bare, split); !ok || bare == "" {
			return append(stmts, Unreadable), false
		}
		text = bare
	}
	pl.Observe(Event{Kind: Parsed, Text: text, Stmts: found})
	if len(found) == 0 {
		return append(stmts, Statement{Statement: Empty.Statement, Source: text}), true
	}
	for _, st := range found {
		if st.Timing == statement.Stored && st.Kind == statement.Session { // PREPARE, which an EXECUTE in the same request may run
			pl.Prepares(st.Body)
		}
		stmts = append(stmts, Statement{Statement: st, Source: text})
	}
	return stmts, true
}

func (s *State) split(text string, split Splitter) ([]*statement.Statement, bool) {
	if s.Settings.Misread(text) {
		return nil, false
	}
	return split(text)
}

func unread(text string) Statement {
	what := statement.Unread(text)
	if what == "" {
		return Unread
	}
	return Refused(&mtm.Error{
		Code: mtm.CodeNotSupported, Msg: what + " in a query that the gateway cannot parse",
		Hint: "Send it without a backslash, or with standard_conforming_strings = on and client_encoding = UTF8.",
	})
}

// NeedsReadWrite reports whether st is a BEGIN from which the guard would take the client's access mode.
func (s *State) NeedsReadWrite(st Statement) bool {
	return st.Kind == statement.Begin && !st.Has(statement.AccessMode) && !s.ReadOnly.Current
}

// Patches says how the Source of st is changed on its way to PostgreSQL, in the order of the text.
func (s *State) Patches(st Statement) []statement.Patch {
	hide := st.Hide
	if len(hide) > 0 && s.Node.Catalog.Has("setval") { // the call may mean the user's own
		hide = slices.DeleteFunc(slices.Clone(hide), statement.Patch.AssumesSetval)
	}
	switch {
	case st.Writable:
		return []statement.Patch{{At: st.End, Text: " READ WRITE"}}
	case len(st.Locking) == 0 || !s.Node.ClusterLocks:
		return hide
	}
	all := slices.Concat(hide, st.Locking)
	slices.SortStableFunc(all, func(a, b statement.Patch) int { return cmp.Or(a.At-b.At, a.Len-b.Len) }) // an insertion precedes a replacement
	return all
}

// Replicated is the text of st as the other nodes are told it.
func (st Statement) Replicated() string { return statement.Apply(st.Source, st.Hide)[st.Start:st.End] }

// Kept is st as it is kept for a prepared statement: without its Source, if no plan looks at that.
func (st Statement) Kept() Statement {
	if (st.Kind == statement.Read || st.Kind == statement.Write) && len(st.Hide) == 0 {
		st.Source = ""
	}
	return st
}

// Own is the text of st alone, as the client sent it. It is empty for a statement that was not read, and for the Read or Write of a Parse.
func (st Statement) Own() string {
	if st.End > len(st.Source) {
		return st.Source // a cached Statement may be that of a text with other digits
	}
	return st.Text(st.Source)
}
