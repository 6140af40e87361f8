package plan

import (
	"cmp"
	"slices"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// Statement is one statement of the client, classified by the lexer, together with its source text.
type Statement struct {
	*statement.Statement
	// Source is the whole query string that contains the statement.
	Source string
	// Types has the OIDs of the user-defined types that the Parse message declares for parameters.
	Types []uint32
	// Writable is true for a BEGIN without an access mode to which the gateway appends READ WRITE, since it keeps the session's default read-only.
	Writable bool

	changesLarge bool // it is a LargeCall that may change a large object that exists
}

// Placeholders that stand in for a classified statement where there is none: for an empty query, a text that the lexer cannot read, or a fast-path
// FunctionCall. They let the session plan such requests like any other.
var (
	// Unread stands for a statement that the gateway cannot analyze, such as a text that is too long, or a fast-path FunctionCall. It is assumed to
	// write, and its text is sent in a way that lets PostgreSQL accept only one statement.
	Unread = Statement{Statement: &statement.Statement{Kind: statement.Unknown}}
	// LargeCall stands for a fast-path call of a large-object function, which has no SQL text. It is assumed to write large objects, and to run no
	// user code.
	LargeCall = Statement{Statement: &statement.Statement{Kind: statement.Unknown}}
	// Empty represents an empty query string.
	Empty = Statement{Statement: &statement.Statement{Kind: statement.Session}}
	// Unreadable represents transaction control in a text that the lexer cannot read. The statement is refused.
	Unreadable = Refused(ErrUnreadable)
)

// ErrUnreadable refuses a transaction control statement in a text that the lexer cannot read.
var ErrUnreadable = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "transaction control in a query that the gateway cannot parse", Hint: "Send it by itself, without comments.",
}

// ErrReadOtherwise refuses a statement that would mean something else than when its query string arrived.
var ErrReadOtherwise = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "this query string has changed how the rest of it is read",
	Hint: "Set client_encoding and standard_conforming_strings in a query string of their own.",
}

// Refused returns a placeholder statement that the session answers with the error e.
func Refused(e *mtm.Error) Statement {
	return Statement{Statement: &statement.Statement{Kind: statement.Refused, Code: e.Code, Why: e.Msg, Hint: e.Hint}}
}

// Splitter splits a query string into classified statements, and returns false if it cannot. It is statement.Split, or a cache of its results.
type Splitter func(text string) ([]*statement.Statement, bool)

// Read splits text into statements, and appends at least one to stmts. Each keeps the original text; the gateway's edits, such as READ WRITE after a
// BEGIN, are applied only when it is sent to PostgreSQL (State.Patches).
//
// If ok is false, the lexer could not read the text, and one placeholder represents it. The text may still hold several statements, including a
// COMMIT, so it must be sent in a Parse message, in which PostgreSQL refuses multiple statements.
func (pl *Planner) Read(stmts []Statement, text string, split Splitter) (_ []Statement, ok bool) {
	found, ok := pl.split(text, split)
	if !ok {
		bare, control := statement.Control(text)
		if !control {
			return append(stmts, unread(text)), false
		}
		if found, ok = pl.split(bare, split); !ok || bare == "" {
			return append(stmts, Statement{Statement: Unreadable.Statement, Source: text}), false
		}
		text = bare
	}
	pl.Observe(Event{Kind: Parsed, Text: text, Stmts: found})
	if len(found) == 0 {
		return append(stmts, Statement{Statement: Empty.Statement, Source: text}), true
	}
	for _, st := range found {
		if st.Timing == statement.Stored && st.Kind == statement.Session {
			// Record what a PREPARE's query may do now, since an EXECUTE in the same request may be planned before the PREPARE has run.
			pl.Prepares(st.Body)
			pl.private.notePrepared(st)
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
	switch {
	case CallHead(text) != "":
		return Statement{Statement: Unread.Statement, Source: text}
	case what == "":
		return Unread
	}
	return Refused(&mtm.Error{
		Code: mtm.CodeNotSupported, Msg: what + " in a query that the gateway cannot parse",
		Hint: "Send it without a backslash, or with standard_conforming_strings = on and client_encoding = UTF8.",
	})
}

// NeedsReadWrite reports whether st is a BEGIN that needs READ WRITE appended: it has no access mode and the client expects to write, but the
// gateway keeps default_transaction_read_only on.
func (s *State) NeedsReadWrite(st Statement) bool {
	return st.Kind == statement.Begin && !st.Has(statement.AccessMode) && !s.ReadOnly.Current
}

// Patches returns the gateway's edits to the client's SQL, ordered by position. They add READ WRITE to a BEGIN, hide mtm's objects from catalog
// queries, or support cluster-wide locks.
func (s *State) Patches(st Statement) []statement.Patch {
	hide := st.Hide
	if len(hide) > 0 && s.Node.Catalog.Has("setval") {
		// The user has a function named setval, which a call without a schema may mean. So do not rewrite such calls to mtm.setval().
		hide = slices.DeleteFunc(slices.Clone(hide), statement.Patch.AssumesSetval)
	}
	if slices.ContainsFunc(hide, s.mayMistakeView) {
		hide = slices.DeleteFunc(slices.Clone(hide), s.mayMistakeView)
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

// mayMistakeView reports whether p takes a name for a view of information_schema, although a relation of the user's may have that name.
func (s *State) mayMistakeView(p statement.Patch) bool {
	name := p.AssumesView()
	return name != "" && (s.Temporary || s.Block.DDL || s.Node.Catalog.Outdated() ||
		len(s.Node.Catalog.From(graph.Node{Kind: graph.Use, Name: name})) > 0)
}

// Replicated returns the text of st as it is sent to the other nodes.
func (st Statement) Replicated() string { return Patched(st.Source, st.Start, st.End, st.Hide) }

// Patched returns source[from:to] with the patches, which must lie in it. It copies nothing else, because a query may have very many statements.
func Patched(source string, from, to int, patches []statement.Patch) string {
	patches = slices.Clone(patches)
	for i := range patches {
		patches[i].At -= from
	}
	return statement.Apply(source[from:to], patches)
}

// Kept returns the copy of st to store for a prepared statement. It omits Source if no later plan needs the text.
func (st Statement) Kept() Statement {
	if (st.Kind == statement.Read || st.Kind == statement.Write) && len(st.Hide) == 0 && !st.MayCall() {
		st.Source = ""
	}
	return st
}

// Own returns the text of st as the client sent it, without the other statements of its query string. It is empty if the lexer did not read the
// statement, or for a prepared query or DML statement whose text was not stored (Kept).
func (st Statement) Own() string {
	if st.End > len(st.Source) {
		// The offsets come from the cached analysis of a longer text that differs only in the digits of its constants. Return this whole text
		// instead.
		return st.Source
	}
	return st.Text(st.Source)
}
