package procedure

import (
	"regexp"
	"slices"
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/sqltoken"
	"mtm/sql/statement"
)

// source is a client's statement, or code in PL/pgSQL, with its tokens.
type source struct{ sqltoken.Text }

// foldsToCommit matches a word that is COMMIT or CHAIN in a Turkish locale with a single-byte encoding.
var foldsToCommit = regexp.MustCompile(`(?i)^(comm[^\x00-\x7f]t|cha[^\x00-\x7f]n)$`)

// lex fails if PostgreSQL might find other tokens: a backslash before a quote is read by standard_conforming_strings.
func lex(text string) (s source, ok bool) {
	s.Text, ok = sqltoken.LexBounded(text)
	for i := range s.Tokens {
		if word := s.Word(i); strings.HasPrefix(word, "'") && strings.Contains(strings.ReplaceAll(word, `\\`, ""), `\'`) || foldsToCommit.MatchString(word) {
			return s, false
		}
	}
	return s, ok && len(s.Tokens) > 0
}

// semicolon returns the first one from token i on, or the number of tokens.
func (s source) semicolon(i int) int {
	for i < len(s.Tokens) && s.At(i) != ';' {
		i++
	}
	return i
}

// ends reports whether a COMMIT or ROLLBACK begins at token i, and not a use of a variable or column with that name.
func (s source) ends(i int) bool {
	return s.Among(i, t.Token_COMMIT, t.Token_ROLLBACK) && (s.At(i+1) == ';' || s.Is(i+1, t.Token_AND, t.Token_CHAIN, ';') ||
		s.Is(i+1, t.Token_AND, t.Token_NO, t.Token_CHAIN, ';'))
}

// leads reports whether a CALL or DO may begin at token i. It is false only where the word is certainly a variable, or a column in a CASE.
func (s source) leads(i int) bool {
	switch s.At(i) {
	case t.Token_CALL:
		if s.Among(i+1, t.Token_IN_P, t.Token_AND, t.Token_OR, t.Token_WHEN, t.Token_ELSE) { // these are reserved
			return false
		}
		return s.Among(i+1, t.Token_IDENT, t.Token_UIDENT) || s.isName(i+1) && (s.At(i+2) == '.' || s.At(i+2) == '(' && s.At(i+1) != t.Token_BETWEEN)
	case t.Token_DO:
		return s.At(i+1) != t.Token_NOTHING // not in a MERGE
	}
	return false
}

// isBlock reports whether the code ends as a block does, so that what is added behind it completes no statement.
func (s source) isBlock() bool {
	last := len(s.Tokens) - 1
	if s.At(last) == ';' {
		last--
	}
	return s.At(last) == t.Token_END_P || s.At(last-1) == t.Token_END_P && s.isName(last)
}

// controls reports whether the code has a statement that ends a transaction, may lead to one, or works otherwise in a subtransaction.
func (s source) controls() bool {
	for i := range s.Tokens {
		if s.BeginsCommand(i) && (s.ends(i) || s.leads(i)) || s.At(i) == t.Token_FREEZE ||
			slices.Contains([]string{"transaction", "transaction_read_only", "pg_export_snapshot"}, s.Folded(i)) {
			return true
		}
	}
	return false
}

func (s source) isName(i int) bool {
	word := s.Word(i)
	if word == "" || s.Among(i, t.Token_SCONST, t.Token_USCONST, t.Token_BCONST, t.Token_XCONST) {
		return false
	}
	first := word[0] | ' '
	return s.Among(i, t.Token_IDENT, t.Token_UIDENT) || first >= 'a' && first <= 'z'
}

// callee is what a CALL says about its procedure.
type callee struct {
	written   string // the name
	qualified bool
	arguments int // their number, or -1 unless all are known to be positional
}

// callee reads the CALL at token i, and returns the last token of the name.
func (s source) callee(i int) (c callee, last int, ok bool) {
	for last = i + 1; s.At(i) == t.Token_CALL && s.isName(last) && s.At(last) != t.Token_UIDENT; last += 2 {
		if c.written += s.Word(last); s.At(last+1) != '.' {
			c.arguments = s.arguments(last + 1)
			return c, last, s.At(last+1) == '('
		}
		c.written, c.qualified = c.written+".", true
	}
	return callee{}, last, false
}

// arguments counts those in the parentheses that open at token i, as callee.arguments does.
func (s source) arguments(i int) int {
	if s.At(i+1) == ')' {
		return 0
	}
	for n, depth := 1, 0; i < len(s.Tokens) && s.At(i) != ';'; i++ {
		switch {
		case s.Among(i, '(', '['):
			depth++
		case s.Among(i, ')', ']'):
			if depth--; depth == 0 {
				return n
			}
		case depth == 1 && s.At(i) == ',':
			n++
		case depth == 1 && s.Among(i, t.Token_VARIADIC, t.Token_EQUALS_GREATER, t.Token_COLON_EQUALS):
			return -1
		}
	}
	return -1
}

// block reads the DO at token i, and returns its code and the token of that. It fails for other languages, and for strings with escapes.
func (s source) block(i int) (code string, at int, ok bool) {
	rest := i + 2
	if at = i + 1; s.At(at) == t.Token_LANGUAGE {
		at, rest = i+3, i+1
	}
	end := i + 2
	if s.At(rest) == t.Token_LANGUAGE {
		if end = i + 4; s.Folded(rest+1) != "plpgsql" && !slices.Contains([]string{"'plpgsql'", `"plpgsql"`}, s.Word(rest+1)) {
			return "", 0, false
		}
	}
	if s.At(at) != t.Token_SCONST || !s.Among(end, ';', t.Token_NUL) || s.Word(at)[0] != '$' && (s.Word(at)[0] != '\'' || strings.Contains(s.Word(at), `\`)) {
		return "", 0, false
	}
	code, ok = sqltoken.Unquote(s.Word(at))
	return code, at, ok
}

func (s source) before(i int, text string) statement.Patch {
	return statement.Patch{At: s.Tokens[i].Start, Text: text}
}

func (s source) behind(i int, text string) statement.Patch {
	return statement.Patch{At: s.Tokens[i].End, Text: text}
}

func (s source) instead(first, last int, text string) statement.Patch {
	return statement.Patch{At: s.Tokens[first].Start, Len: s.Tokens[last].End - s.Tokens[first].Start, Text: text}
}

// oneLine returns the tokens from first to last without the comments and line breaks between them.
func (s source) oneLine(first, last int) string {
	words := make([]string, 0, last-first+1)
	for i := first; i <= last; i++ {
		words = append(words, s.Word(i))
	}
	return strings.Join(words, " ")
}
