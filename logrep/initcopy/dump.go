package initcopy

import (
	"errors"
	"slices"
	"strings"

	"mtm/internal/pg/pgname"
	"mtm/internal/pg/sqltoken"
)

// This file parses the script that pg_dump writes. Names, comments and function bodies may contain any text, even that of a dump, and pg_dump
// does not quote the names in its headings. So all decisions rest on tokens, and the text of a heading is used only in messages.

// lexed is SQL with its tokens.
type lexed struct{ sqltoken.Text }

// lex splits sql into tokens. It returns no tokens for text that the lexer rejects, which PostgreSQL rejects too.
func lex(sql string) lexed {
	text, _ := sqltoken.Lex(sql)
	return lexed{text}
}

// name returns token i as an identifier, without quotes.
func (l lexed) name(i int) string {
	name, _ := pgname.Unquote(l.Word(i))
	return name
}

// names returns the unquoted parts of a qualified name, or the items of a comma-separated list of names.
func (l lexed) names() (all []string) {
	for i := 0; i < len(l.Tokens); i += 2 {
		all = append(all, l.name(i))
	}
	return all
}

// has reports whether the tokens from i on are these words, in this case. A keyword cannot be confused with a name: pg_dump writes keywords in upper
// case, and quotes each name that has an upper-case letter.
func (l lexed) has(i int, words ...string) bool {
	for k, word := range words {
		if l.Word(i+k) != word {
			return false
		}
	}
	return true
}

// find returns the index of the first token at which the sequence words begins, or -1.
func (l lexed) find(words ...string) int {
	for i := range l.Tokens {
		if l.has(i, words...) {
			return i
		}
	}
	return -1
}

// insert returns the SQL with text inserted before token i.
func (l lexed) insert(i int, text string) string {
	return l.Source[:l.Tokens[i].Start] + text + l.Source[l.Tokens[i].Start:]
}

// without returns the SQL without the tokens from first to last, inclusive. It returns the SQL unchanged if that range is invalid.
func (l lexed) without(first, last int) string {
	if first < 0 || last < first || last >= len(l.Tokens) {
		return l.Source
	}
	return l.Source[:l.Tokens[first].Start] + l.Source[l.Tokens[last].End:]
}

// part returns the SQL and the tokens from index first up to, but not including, end.
func (l lexed) part(first, end int) lexed {
	offset := l.Tokens[first].Start
	p := lexed{sqltoken.Text{Source: l.Span(first, end-1), Tokens: slices.Clone(l.Tokens[first:end])}}
	for i := range p.Tokens {
		p.Tokens[i].Start -= offset
		p.Tokens[i].End -= offset
	}
	return p
}

// object is one entry of pg_dump's script: the statements that follow a "-- Name:" heading.
type object struct {
	lexed
	heading  string
	settings string // SET statements to run before the entry's own statements
	computed bool   // it creates an index that has expressions or a predicate
}

var errUnreadable = errors.New("the output of pg_dump on the donor cannot be read as SQL with standard strings: choose another donor")

// split cuts pg_dump's script into entries, and omits those of mtm's own objects. It also omits the settings before the first entry, because
// connect sets those.
func split(script string) (all []object, err error) {
	text, ok := sqltoken.Lex(withoutPsql(script))
	l := lexed{text}
	if !ok || l.find(";", "SET", "standard_conforming_strings", "=", "off") >= 0 {
		return nil, errUnreadable
	}
	var method string // the latest SET default_table_access_method, which precedes the heading of the first table that uses it
	for first, end := 0, 1; first < len(l.Tokens); end++ {
		if end < len(l.Tokens) && l.heading(end) == "" {
			continue
		}
		o, last := object{heading: l.heading(first), settings: method}, end
		if set := end - 5; set >= first && l.has(set-1, ";", "SET", "default_table_access_method", "=") {
			method, last = l.part(set, end).Source, set
		}
		if o.heading != "" && first < last {
			if o.lexed = l.part(first, last); !o.ours() {
				all = append(all, o)
			}
		}
		first = end
	}
	return all, nil
}

// heading returns the "-- Name:" comment with which pg_dump begins an entry at token i, or "" if there is none. A heading is the only place
// between two tokens that can contain a user's text.
func (l lexed) heading(i int) string {
	const mark = "\n-- Name: "
	gap := l.Source[:l.Tokens[i].Start]
	if i > 0 {
		if l.Word(i-1) != ";" {
			return ""
		}
		gap = gap[l.Tokens[i-1].End:]
	}
	at := strings.LastIndex(gap, mark)
	if at < 0 {
		return ""
	}
	line, _, _ := strings.Cut(gap[at+len("\n-- "):], "\n")
	return line
}

// withoutPsql removes psql's meta-commands from a dump: \restrict, which comes before all SQL, and \unrestrict, which is the last line.
func withoutPsql(script string) string {
	rest := script
	for line := range strings.Lines(script) {
		rest = rest[len(line):]
		if key, is := strings.CutPrefix(line, `\restrict `); is {
			return strings.TrimSuffix(strings.TrimRight(rest, "\n"), `\unrestrict `+strings.TrimSpace(key))
		}
		if line != "\n" && !strings.HasPrefix(line, "--") {
			break
		}
	}
	return script
}

// ours reports whether the dump entry is about one of mtm's own objects, which mtm installs anew in the copy.
func (o object) ours() bool {
	kind := 1 // the token with the object's kind, after CREATE or ALTER
	if o.has(0, "COMMENT", "ON") {
		kind = 2
	}
	if o.has(kind, "EVENT", "TRIGGER") {
		return strings.HasPrefix(o.name(kind+2), "!mtm_") || strings.HasPrefix(o.name(kind+2), "~mtm_")
	}
	return o.has(kind, "PUBLICATION") && o.name(kind+1) == "mtm"
}

// uncompressed leaves out the SET COMPRESSION that pg_dump writes for an inherited column of a foreign table. PostgreSQL refuses it.
func (o object) uncompressed() object {
	for at := o.find("SET", "COMPRESSION"); at >= 0 && o.has(0, "CREATE", "FOREIGN", "TABLE"); at = o.find("SET", "COMPRESSION") {
		first := at
		for first > 0 && o.Word(first-1) != ";" {
			first--
		}
		o.lexed = lex(o.without(first, min(at+3, len(o.Tokens)-1)))
	}
	return o
}

// grants reports whether the dump entry sets the privileges on an object.
func (o object) grants() bool {
	return o.has(0, "GRANT") || o.has(0, "REVOKE") || o.has(0, "SET", "SESSION", "AUTHORIZATION")
}

// extension returns the name of the extension that the dump entry creates, or "" if it creates none.
func (o object) extension() string {
	if !o.has(0, "CREATE", "EXTENSION", "IF", "NOT", "EXISTS") {
		return ""
	}
	return o.name(5)
}

// unvalidated returns the SQL of o, an entry of pg_dump's script. If o adds a CHECK constraint to a loaded table or a domain, the SQL is changed to mark it valid
// without evaluating it. The check is valid at the source, and evaluating it could run any query.
func (o object) unvalidated() string {
	add, end := o.find("ADD", "CONSTRAINT"), o.find(";")
	if !o.has(0, "ALTER", "TABLE") && !o.has(0, "ALTER", "DOMAIN") || add < 0 || !o.has(add+3, "CHECK") || !o.has(end-1, ")") && !o.has(end-2, "NO", "INHERIT") {
		return o.Source
	}
	return o.insert(end, " NOT VALID; UPDATE pg_catalog.pg_constraint SET convalidated = true "+
		"WHERE contype = 'c' AND NOT convalidated AND xmin = pg_catalog.pg_current_xact_id()::pg_catalog.xid")
}

// withoutNumbers returns the SQL of o, an entry of pg_dump's script, without a sequence's parameters from START WITH to CACHE. Each node sets those
// so that it generates other values than the rest, so a comparison of dumps must ignore them.
func (o object) withoutNumbers() string {
	return o.without(o.find("START", "WITH"), o.find("CACHE")+1)
}
