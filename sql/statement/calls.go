package statement

import (
	"regexp"
	"slices"
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"
)

// maxCalls is how many functions of one statement are remembered by name.
const maxCalls = 100

// calls notes which functions a read calls. One of pg_temp is taken for one that writes, as those of sequences do.
func calls(w words, s *Statement) {
	if s.Kind != Read {
		return
	}
	if w.At(0) == t.Token_EXECUTE {
		s.Calls = []string{""}
		return
	}
	for i := range w.Tokens {
		if w.At(i+1) != '(' || !named(w.Word(i)) {
			continue
		}
		name := identifier(w.Word(i))
		if name == "nextval" || name == "setval" || w.At(i-1) == '.' && identifier(w.Word(i-2)) == "pg_temp" {
			s.MarkWrote()
		}
		name = CalledAs(name)
		if len(s.Calls) == maxCalls {
			name = ""
		}
		if !slices.Contains(s.Calls, name) {
			s.Calls = append(s.Calls, name)
		}
	}
}

// named reports whether a token is a name, or a keyword, which may be one.
func named(word string) bool {
	if word == "" {
		return false
	}
	b := word[0]
	return b|0x20 >= 'a' && b|0x20 <= 'z' || b == '_' || b == '"' || b >= 0x80
}

// CalledAs is how a function of that name stands in Statement.Calls: with each run of digits as one zero, since texts that differ in digits
// share what is known of them. Names that are not ASCII, which PostgreSQL gives in the client's encoding, are empty.
func CalledAs(name string) string {
	if strings.IndexFunc(name, func(r rune) bool { return r >= 0x80 }) >= 0 {
		return ""
	}
	return digits.ReplaceAllLiteralString(name, "0")
}

var digits = regexp.MustCompile("[0-9]+")
