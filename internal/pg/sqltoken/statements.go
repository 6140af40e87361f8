package sqltoken

import (
	"iter"

	pgquery "github.com/pganalyze/pg_query_go/v6"
)

// Statements yields each statement, without its semicolon. Empty statements are left out.
func (x Text) Statements() iter.Seq[Text] {
	return func(yield func(Text) bool) {
		for rest := x.Tokens; len(rest) > 0; {
			n := length(rest)
			if n > 0 && !yield(Text{x.Source, rest[:n]}) {
				return
			}
			rest = rest[min(n+1, len(rest)):]
		}
	}
}

// length counts the tokens before the semicolon that ends the first statement: one that is neither inside parentheses
// (CREATE RULE) nor inside the body of a routine (BEGIN ATOMIC … END). Only an END where a statement would begin closes a body:
// any other ends a CASE, or is a column's name.
func length(tokens []Token) int {
	parens, bodies := 0, 0
	first := 0 // of the innermost statement
	for i, t := range tokens {
		switch {
		case t.Code == '(':
			parens++
		case t.Code == ')':
			parens = max(parens-1, 0)
		case parens > 0:
		case t.Code == pgquery.Token_ATOMIC && i > first && tokens[i-1].Code == pgquery.Token_BEGIN_P && isRoutine(tokens[first:]):
			bodies, first = bodies+1, i+1
		case t.Code == pgquery.Token_END_P && i == first && bodies > 0:
			bodies--
		case t.Code == ';' && bodies == 0:
			return i
		case t.Code == ';':
			first = i + 1
		}
	}
	return len(tokens)
}

// isRoutine reports whether the tokens begin with CREATE [OR REPLACE] FUNCTION or PROCEDURE.
func isRoutine(tokens []Token) bool {
	for i := 0; i < len(tokens) && i < 4; i++ {
		switch tokens[i].Code {
		case pgquery.Token_CREATE:
			if i != 0 {
				return false
			}
		case pgquery.Token_OR, pgquery.Token_REPLACE:
		case pgquery.Token_FUNCTION, pgquery.Token_PROCEDURE:
			return i > 0
		default:
			return false
		}
	}
	return false
}
