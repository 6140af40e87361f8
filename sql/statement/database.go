package statement

import (
	"regexp"
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/pgname"
)

// databaseCommand finds the start of DROP DATABASE and ALTER DATABASE without a lexer. A comment may hide the second word.
var databaseCommand = regexp.MustCompile(`(?i)\b(?:drop|alter)\s*(?:database\b|/\*|--|\s{32})`)

// DatabaseCommandSpan is how many bytes MayChangeDatabase must see together.
const DatabaseCommandSpan = 64

// MayChangeDatabase reports whether a part of a text that cannot be split may drop or alter a database.
func MayChangeDatabase(part []byte) bool { return databaseCommand.Match(part) }

// RemovesDatabase reports whether text may drop the database of that name, rename it, or close it to connections. A name that cannot be
// read counts as that one. The text must be one that the lexer reads as PostgreSQL does.
func RemovesDatabase(text, name string) bool {
	if !containsFold(text, "database") { // a keyword, or the name of a catalog
		return false
	}
	all, ok := lex(text)
	if !ok {
		return databaseCommand.MatchString(text)
	}
	for one := range all.Statements() {
		if (words{one}).removesDatabase(name) {
			return true
		}
	}
	return false
}

func (w words) removesDatabase(name string) bool {
	switch {
	case w.Is(0, t.Token_DROP, t.Token_DATABASE, t.Token_IF_P, t.Token_EXISTS):
		return mayName(w.Word(4), name)
	case w.Is(0, t.Token_DROP, t.Token_DATABASE):
		return mayName(w.Word(2), name)
	case w.Is(0, t.Token_ALTER, t.Token_DATABASE):
		return mayName(w.Word(2), name) && (w.Has(t.Token_RENAME) || w.forbidsConnections())
	case w.At(0) == t.Token_DO, w.At(0) == t.Token_UPDATE && w.Has(t.Token_FALSE_P, t.Token_SCONST) && !w.reopens():
		said := " " + strings.Join(w.allWords(maxNesting), " ") + " "
		has := func(text string) bool { return strings.Contains(said, " "+strings.Join(wordsOf(text), " ")+" ") }
		return has(name) && (has("datallowconn") || has("database") && (has("rename") || has("allow_connections")))
	}
	return false
}

// reopens reports whether w is the UPDATE of pg_database that opens a database again.
func (w words) reopens() bool {
	set := w.Find(t.Token_SET)
	column, _ := w.value(set + 1)
	value, _ := w.value(set + 3)
	return column == "datallowconn" && (value == "true" || value == "t") && w.Among(set+4, t.Token_NUL, t.Token_WHERE, ',')
}

// altersProperties reports whether w is an ALTER DATABASE that changes what package globals describes, and can run in a block.
func (w words) altersProperties() bool {
	switch {
	case !w.Is(0, t.Token_ALTER, t.Token_DATABASE), w.At(3) == t.Token_REFRESH, w.At(3) == t.Token_RENAME:
		return false
	case w.At(3) == t.Token_SET, w.At(3) == t.Token_RESET, w.At(3) == t.Token_OWNER:
		return !w.Is(3, t.Token_SET, t.Token_TABLESPACE)
	}
	return !w.Has(t.Token_TABLESPACE) && !w.forbidsConnections()
}

// withoutResetTablespace leaves an ALTER DATABASE ... RESET TABLESPACE without options, so that it only checks the database and its owner.
// There is no such setting. PostgreSQL notices that only in a database that has settings, and a replicated one always has the guard.
func (w words) withoutResetTablespace() []Patch {
	if len(w.Tokens) != 5 || !w.Is(3, t.Token_RESET, t.Token_TABLESPACE) {
		return nil
	}
	return []Patch{{At: w.Tokens[3].Start, Len: len(w.Span(3, 4))}}
}

// forbidsConnections reports whether an ALTER DATABASE gives ALLOW_CONNECTIONS a value other than true.
func (w words) forbidsConnections() bool {
	if w.At(3) == t.Token_SET || w.At(3) == t.Token_RESET {
		return false
	}
	for i := 3; i < len(w.Tokens); i++ {
		if w.At(i) != t.Token_UIDENT && identifier(w.Word(i)) != "allow_connections" {
			continue
		}
		if i++; w.At(i) == '=' {
			i++
		}
		if value := pgname.Fold(strings.Trim(w.Word(i), "'")); value != "true" && value != "on" && value != "1" {
			return true
		}
	}
	return false
}

// mayName reports whether PostgreSQL may read word as name. What is not ASCII depends on the client's encoding.
func mayName(word, name string) bool {
	foreign := func(s string) bool { return strings.IndexFunc(s, func(r rune) bool { return r >= 0x80 }) >= 0 }
	if foreign(word) && !containsFold(word, `u&"`) {
		return foreign(name)
	}
	read := identifier(word)
	return read == name || read == "" && word != ""
}
