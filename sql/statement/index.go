package statement

import (
	"regexp"
	"slices"
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"
)

// Index is a CREATE INDEX, or a DROP INDEX of one index. Names are as written.
type Index struct {
	Drop  bool
	Name  string // empty: PostgreSQL chooses one
	Table string // of CREATE

	Expressions bool // it may have an expression or a predicate
	Strings     bool // it has a string constant, or other syntax whose parsing may run the checks of a domain

	unique bool
	from   string // the text from ON on
}

// moment is a word that a date or time constant resolves when it is parsed, and so differently on each node.
var moment = regexp.MustCompile(`(?i)\b(now|today|tomorrow|yesterday)\b`)

// ParseIndex reads one statement whose CONCURRENTLY was taken out. ok is false if it is no Index, or if the nodes could not each
// run it at a time of their own. The syntax is not checked.
func ParseIndex(text string) (x Index, ok bool) {
	w, ok := lex(text)
	switch {
	case !ok || w.Has(';'):
		return Index{}, false
	case w.Is(0, t.Token_DROP, t.Token_INDEX):
		return droppedIndex(w)
	case w.Is(0, t.Token_CREATE, t.Token_INDEX):
		return createdIndex(w, 2)
	case w.Is(0, t.Token_CREATE, t.Token_UNIQUE, t.Token_INDEX):
		return createdIndex(w, 3)
	}
	return Index{}, false
}

// Concurrently is the statement that builds the index under another name, which is quoted already.
func (x Index) Concurrently(name string) string {
	if x.unique {
		return "CREATE UNIQUE INDEX CONCURRENTLY " + name + " " + x.from
	}
	return "CREATE INDEX CONCURRENTLY " + name + " " + x.from
}

func droppedIndex(w words) (Index, bool) {
	i := 2
	if w.Is(i, t.Token_IF_P, t.Token_EXISTS) {
		i += 2
	}
	name, next := dottedName(w, i)
	if w.At(next) == t.Token_RESTRICT {
		next++
	}
	return Index{Drop: true, Name: name}, name != "" && next == len(w.Tokens)
}

// createdIndex reads from token i on, which follows INDEX.
func createdIndex(w words, i int) (Index, bool) {
	x := Index{unique: w.At(1) == t.Token_UNIQUE}
	if w.Is(i, t.Token_IF_P, t.Token_NOT, t.Token_EXISTS) {
		i += 3
	}
	if w.At(i) != t.Token_ON {
		x.Name = w.Word(i)
		i++
	}
	if w.At(i) != t.Token_ON {
		return Index{}, false
	}
	x.from = w.Source[w.Tokens[i].Start:]
	if i++; w.At(i) == t.Token_ONLY {
		i++
	}
	x.Table, i = dottedName(w, i)
	for depth := 0; i < len(w.Tokens); i++ {
		switch w.At(i) {
		case '(':
			depth++
		case ')':
			depth--
		case t.Token_SCONST, t.Token_USCONST:
			x.Strings = true
			if value, ok := w.value(i); !ok || moment.MatchString(value) {
				return Index{}, false
			}
		}
		x.Expressions = x.Expressions || depth > 1 || w.At(i) == t.Token_WHERE
		x.Strings = x.Strings || x.Expressions && !isInert(w, i)
	}
	return x, x.Table != ""
}

// inertKeywords are the reserved words whose expressions PostgreSQL parses without loading a domain's checks. RETURNING, for one, loads them.
var inertKeywords = strings.Fields(`and any array as asc case cast collate desc distinct else end false from ilike in is isnull left like not
	notnull null or right then true using when where with`)

// isInert reports whether token i is no reserved word, or one of inertKeywords.
func isInert(w words, i int) bool {
	token := w.Tokens[i]
	word := w.Folded(i)
	return token.Alias || word[0] < 'a' || word[0] > 'z' || slices.Contains(inertKeywords, word)
}

// dottedName reads a[.b[.c]] from token i on, without blanks and comments, and returns the token after it.
func dottedName(w words, i int) (name string, next int) {
	parts := []string{w.Word(i)}
	for ; w.At(i+1) == '.'; i += 2 {
		parts = append(parts, w.Word(i+2))
	}
	return strings.Join(parts, "."), i + 1
}
