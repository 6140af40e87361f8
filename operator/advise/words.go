package advise

import (
	"slices"

	pgquery "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/pgname"
	"mtm/internal/pg/sqltoken"
)

// form is how a word was written.
type form int

const (
	bare    form = iota // a keyword, a name without quotes, a number, a parameter or an operator; folded
	quoted              // a name in double quotes
	literal             // a string constant
)

// word is a token, without its quotes.
type word struct {
	text string
	form form
}

// words is lexed SQL. Its methods accept any index, so that a rule can look around a word.
type words []word

// lex reads text; ok is false if it is too long, or the lexer refuses it.
func lex(text string) (w words, ok bool) {
	lexed, ok := sqltoken.LexBounded(text)
	for i, t := range lexed.Tokens {
		switch raw := lexed.Word(i); {
		case t.Code == pgquery.Token_SCONST:
			value, _ := sqltoken.Unquote(raw)
			w = append(w, word{value, literal})
		case len(raw) > 1 && raw[0] == '"':
			w = append(w, word{pgname.Read(raw), quoted})
		default:
			w = append(w, word{pgname.Fold(raw), bare})
		}
	}
	return w, ok
}

func (w words) at(i int) word {
	if i < 0 || i >= len(w) {
		return word{}
	}
	return w[i]
}

// is reports whether word i is one of these keywords or operators.
func (w words) is(i int, keywords ...string) bool {
	return w.at(i).form == bare && slices.Contains(keywords, w.at(i).text)
}

// names reports whether word i is one of these names, with or without quotes.
func (w words) names(i int, names ...string) bool {
	return w.at(i).form != literal && slices.Contains(names, w.at(i).text)
}

// says reports whether word i is this value of a setting, which may be a name or a string constant.
func (w words) says(i int, value string) bool { return pgname.SameFolded(w.at(i).text, value) }

// phrase reports whether these keywords follow each other from word i on.
func (w words) phrase(i int, keywords ...string) bool {
	for n, keyword := range keywords {
		if !w.is(i+n, keyword) {
			return false
		}
	}
	return true
}

// calls reports whether word i begins a call of one of these functions.
func (w words) calls(i int, functions ...string) bool {
	return w.names(i, functions...) && w.is(i+1, "(")
}

// begins reports whether word i is one of these keywords, where a statement of SQL or PL/pgSQL can begin.
func (w words) begins(i int, keywords ...string) bool {
	return w.is(i, keywords...) && (i == 0 || w.is(i-1, "begin", "atomic", "then", "else", "loop"))
}

// some reports whether any word matches.
func (w words) some(match func(words, int) bool) bool {
	for i := range w {
		if match(w, i) {
			return true
		}
	}
	return false
}

// sight is how many words a matcher sees on either side of its own. It is asked at each word, so the whole statement would take quadratic time.
const sight = 256

// near is the words around word i.
func (w words) near(i int) words { return w[max(i-sight, 0):min(i+sight, len(w))] }

// ahead is word i and those that follow it closely.
func (w words) ahead(i int) words { return w[i:min(i+sight, len(w))] }

// mentions reports whether any word is one of these names.
func (w words) mentions(names ...string) bool {
	return w.some(func(w words, i int) bool { return w.names(i, names...) })
}

// split cuts at each semicolon. Unlike sqltoken.Statements it also does so inside a routine's body.
func (w words) split() (parts []words) {
	start := 0
	for i := range len(w) + 1 {
		if i == len(w) || w.is(i, ";") {
			if i > start {
				parts = append(parts, w[start:i])
			}
			start = i + 1
		}
	}
	return parts
}
