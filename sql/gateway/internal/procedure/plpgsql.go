package procedure

import (
	"slices"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/sql/statement"
)

// This file follows PL/pgSQL's grammar, on which no safety depends: where it errs, the code fails to compile or locks as any function does.

// until returns the first token from i on that is word and stands in no parentheses, or the number of tokens.
func (s source) until(i int, word string) int {
	for depth := 0; i < len(s.Tokens); i++ {
		switch {
		case s.Among(i, '(', '['):
			depth++
		case s.Among(i, ')', ']'):
			depth--
		case depth <= 0 && s.Says(i, word):
			return i
		}
	}
	return i
}

// starts reports for each token whether a statement begins there, and not a declaration or a part of an expression.
func (s source) starts() []bool {
	starts, declares := make([]bool, len(s.Tokens)), false
	for i := 0; i < len(s.Tokens); i++ {
		starts[i] = !declares
		switch word := s.Folded(i); {
		case word == "declare", word == "begin":
			declares = word == "declare"
		case declares:
			i = s.until(i, ";")
		case word == "loop", word == "else", word == "exception":
		case word == "<<", word == "#":
			i += 2
		case word == "case":
			i = s.until(i, "when") - 1
		case slices.Contains([]string{"if", "elsif", "elseif", "when"}, word) && !s.Among(i+1, t.Token_COLON_EQUALS, '='):
			i = s.until(i, "then")
		case slices.Contains([]string{"while", "for", "foreach"}, word):
			i = s.until(i, "loop")
		default:
			i = s.until(i, ";")
		}
	}
	return starts
}

// clusterLocks returns the changes with which the code calls the advisory lock functions of schema mtm, as a client's statement does. It leaves
// alone what DDL may store, which must not refer to that schema.
func (s source) clusterLocks(redirects func(function string) bool) (patches []statement.Patch) {
	stores, callee := false, -1
	for i := range s.Tokens {
		switch name := s.Folded(i); {
		case s.At(i) == t.Token_ATOMIC, s.At(i) == t.Token_RULE && s.Among(i-1, t.Token_CREATE, t.Token_REPLACE): // their bodies have semicolons
			return nil
		case s.Among(i, ';', t.Token_CREATE, t.Token_ALTER):
			stores = s.At(i) != ';'
		case s.At(i) == t.Token_CALL && i > callee:
			_, callee, _ = s.callee(i)
		case stores, i <= callee, s.At(i) != t.Token_IDENT, s.At(i+1) != '(', statement.BuiltinEffects(name)&statement.AdvisoryEffects == 0, !redirects(name):
		case s.At(i-1) != '.':
			patches = append(patches, s.before(i, " mtm."))
		case s.Folded(i-2) == "pg_catalog":
			patches = append(patches, s.instead(i-2, i-2, " mtm"))
		}
	}
	return patches
}
