package advise

import (
	"slices"
	"strings"
)

// place says how a statement reaches PostgreSQL. A rule has a set of them.
type place int

const (
	sent    place = 1 << iota // by the client, so that the gateway sees it
	defines                   // a CREATE that the client sent; the catalog shows what is left of it
	stored                    // in a routine, a DO, a view or an expression of the catalog
	dynamic                   // in the string constants of a routine or a DO

	// These go with stored or dynamic.
	routine   // in a function or procedure
	noDDL     // where DDL cannot be replicated
	atLogin   // in a login trigger
	inDefault // in the default of a column or domain

	nested  = stored | dynamic
	running = sent | nested
)

// statement is what a rule is matched against.
type statement struct {
	words
	place place
}

// sentStatements reads a client's text, and the body if it is a DO. ok is false if some of it could not be read.
func sentStatements(text string) (all []statement, ok bool) {
	w, ok := lex(text)
	switch {
	case w.is(0, "create"):
		return []statement{{w, defines}}, ok
	case !w.is(0, "do"):
		return []statement{{w, sent}}, ok
	}
	for i, word := range w {
		if w.is(i-1, "language") {
			ok = ok && w.says(i, "plpgsql")
		} else if word.form == literal {
			body, read := storedStatements(word.text, 0)
			all, ok = append(all, body...), ok && read
		}
	}
	return all, ok
}

// storedStatements reads a body or a definition, and the dynamic SQL in it. ok is false if some of it could not be read.
func storedStatements(text string, where place) (all []statement, ok bool) {
	body, ok := lex(text)
	if body.some(sets("session_replication_role", "replica")) {
		where |= noDDL
	}
	executes := body.some(runsText)
	for _, w := range body.split() {
		all = append(all, statement{w, stored | where})
		if !executes || !mayBuildSQL(w) {
			continue
		}
		built, read := lexConstants(w)
		ok = ok && read
		for _, part := range built.split() {
			all = append(all, statement{part, dynamic | where})
		}
	}
	return all, ok
}

// runsText matches what runs a string as SQL.
func runsText(w words, i int) bool {
	return w.is(i, "execute") && !w.is(i+1, "function", "procedure") || w.calls(i, "dblink", "dblink_exec", "dblink_send_query", "query_to_xml")
}

// mayBuildSQL is false of a statement whose string constants are messages or data.
func mayBuildSQL(w words) bool {
	return w.some(runsText) || !w.some(func(w words, i int) bool {
		return w.begins(i, "raise", "assert", "comment", "insert", "update", "delete")
	})
}

// harmless blanks what can make the lexer refuse a piece of SQL: a quote or comment that is left open, or a number such as 5s.
func harmless(r rune) rune {
	if strings.ContainsRune(`'"$*0123456789`, r) {
		return ' '
	}
	return r
}

// lexConstants reads the string constants of w as one text, with a name for whatever is computed between them.
func lexConstants(w words) (words, bool) {
	var pieces []string
	for _, word := range w {
		if word.form == literal {
			pieces = append(pieces, word.text)
		}
	}
	text := strings.Join(pieces, " _ ")
	if built, ok := lex(text); ok {
		return built, true
	}
	return lex(strings.Map(harmless, text))
}

// migrates reports whether a statement is one that migrations have: DDL, a table lock, or the filling of a new column.
func migrates(s statement) bool {
	end := len(s.words)
	fills := s.is(0, "update") && s.is(end-4, "where") && s.phrase(end-2, "is", "null")
	return fills || s.some(either(definesPermanent, locksTable)) && !s.phrase(0, "alter", "system")
}

// kindsOf gives the kinds of all rules that match one of the statements.
func kindsOf(statements []statement) (kinds []Kind) {
	for _, r := range rules {
		if slices.ContainsFunc(statements, r.matches) {
			kinds = append(kinds, r.kind)
		}
	}
	return kinds
}
