package initcopy

import (
	"errors"
	"slices"
	"strings"

	"mtm"
	"mtm/internal/base/sqltoken"
)

// This file reads the script that pg_dump writes. Names, comments and the bodies of functions may contain any text, also that of a dump, and
// pg_dump does not quote the names in its headings. So only tokens decide, and a heading is used for messages alone.

// lexed is SQL with its tokens.
type lexed struct {
	sql    string
	tokens []sqltoken.Token
}

// lex gives no tokens for what the lexer refuses. PostgreSQL refuses that too.
func lex(sql string) lexed {
	tokens, _ := sqltoken.Scan(sql)
	return lexed{sql, tokens}
}

// word is token i as it is spelt, or empty. pg_dump writes keywords in upper case, and quotes each name that has such a letter.
func (l lexed) word(i int) string {
	if i < 0 || i >= len(l.tokens) {
		return ""
	}
	return l.sql[l.tokens[i].Start:l.tokens[i].End]
}

// name is token i as a name, without quotes.
func (l lexed) name(i int) string {
	if word := l.word(i); len(word) > 1 && word[0] == '"' {
		return strings.ReplaceAll(word[1:len(word)-1], `""`, `"`)
	}
	return l.word(i)
}

// names are the parts of a qualified name, or the items of a list of names.
func (l lexed) names() (all []string) {
	for i := 0; i < len(l.tokens); i += 2 {
		all = append(all, l.name(i))
	}
	return all
}

// has reports whether the tokens from i on are these words.
func (l lexed) has(i int, words ...string) bool {
	for k, word := range words {
		if l.word(i+k) != word {
			return false
		}
	}
	return true
}

// find gives the first token at which has is true, or -1.
func (l lexed) find(words ...string) int {
	for i := range l.tokens {
		if l.has(i, words...) {
			return i
		}
	}
	return -1
}

// insert puts text before token i.
func (l lexed) insert(i int, text string) string {
	return l.sql[:l.tokens[i].Start] + text + l.sql[l.tokens[i].Start:]
}

// without leaves out the tokens from first to last, if there are such.
func (l lexed) without(first, last int) string {
	if first < 0 || last < first || last >= len(l.tokens) {
		return l.sql
	}
	return l.sql[:l.tokens[first].Start] + l.sql[l.tokens[last].End:]
}

// part is the tokens from first on, and before end.
func (l lexed) part(first, end int) lexed {
	offset := l.tokens[first].Start
	p := lexed{l.sql[offset:l.tokens[end-1].End], slices.Clone(l.tokens[first:end])}
	for i := range p.tokens {
		p.tokens[i].Start -= offset
		p.tokens[i].End -= offset
	}
	return p
}

// object is one entry of the script: the statements that follow a heading.
type object struct {
	lexed
	heading  string
	settings string // statements that run before it
}

var errUnreadable = errors.New("the output of pg_dump on the donor cannot be read as SQL with standard strings: upgrade mtm there, or choose another donor")

// split finds the users' objects. The settings before the first are what connect sets, and left out.
func split(script string) (all []object, err error) {
	l := lexed{sql: withoutPsql(script)}
	var ok bool
	if l.tokens, ok = sqltoken.Scan(l.sql); !ok || l.find(";", "SET", "standard_conforming_strings", "=", "off") >= 0 {
		return nil, errUnreadable
	}
	var method string // pg_dump sets it before the heading of the first table that has it
	for first, end := 0, 1; first < len(l.tokens); end++ {
		if end < len(l.tokens) && l.heading(end) == "" {
			continue
		}
		o, last := object{heading: l.heading(first), settings: method}, end
		if set := end - 5; set >= first && l.has(set-1, ";", "SET", "default_table_access_method", "=") {
			method, last = l.part(set, end).sql, set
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

// heading is the comment with which pg_dump begins an object at token i, or empty. Between two tokens there is no text of a user but that.
func (l lexed) heading(i int) string {
	const mark = "\n-- Name: "
	gap := l.sql[:l.tokens[i].Start]
	if i > 0 {
		if l.word(i-1) != ";" {
			return ""
		}
		gap = gap[l.tokens[i-1].End:]
	}
	at := strings.LastIndex(gap, mark)
	if at < 0 {
		return ""
	}
	line, _, _ := strings.Cut(gap[at+len("\n-- "):], "\n")
	return line
}

// withoutPsql removes \restrict, which comes before all SQL, and \unrestrict, which is the last line.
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

// ours reports whether the object belongs to mtm itself, which installs it anew.
func (o object) ours() bool {
	kind := 1 // behind CREATE or ALTER
	if o.has(0, "COMMENT", "ON") {
		kind = 2
	}
	if o.has(kind, "EVENT", "TRIGGER") {
		return strings.HasPrefix(o.name(kind+2), "!mtm_") || strings.HasPrefix(o.name(kind+2), "~mtm_")
	}
	return o.has(kind, "PUBLICATION") && o.name(kind+1) == "mtm"
}

// ownPath is the statement that puts the schemas which it names on the search_path, before the others.
func (o object) ownPath() string {
	var schemas strings.Builder
	for i := range o.tokens {
		if o.word(i+1) == "." && o.word(i) != "pg_catalog" {
			schemas.WriteString(o.word(i) + ",")
		}
	}
	return "SELECT pg_catalog.set_config('search_path', pg_catalog.rtrim(pg_catalog.concat(" + mtm.QuoteLiteral(schemas.String()) +
		", pg_catalog.current_setting('search_path')), ','), false)"
}

// uncompressed leaves out the SET COMPRESSION that pg_dump writes for an inherited column of a foreign table. PostgreSQL refuses it.
func (o object) uncompressed() object {
	for at := o.find("SET", "COMPRESSION"); at >= 0 && o.has(0, "CREATE", "FOREIGN", "TABLE"); at = o.find("SET", "COMPRESSION") {
		first := at
		for first > 0 && o.word(first-1) != ";" {
			first--
		}
		o.lexed = lex(o.without(first, min(at+3, len(o.tokens)-1)))
	}
	return o
}

// grants reports whether it sets the privileges on an object.
func (o object) grants() bool {
	return o.has(0, "GRANT") || o.has(0, "REVOKE") || o.has(0, "SET", "SESSION", "AUTHORIZATION")
}

// extension is the one that it creates, or empty.
func (o object) extension() string {
	if !o.has(0, "CREATE", "EXTENSION", "IF", "NOT", "EXISTS") {
		return ""
	}
	return o.name(5)
}

// unvalidated is its SQL. A table's CHECK that comes behind the rows is taken for valid, as it is at the source: any query can hide in one.
func (o object) unvalidated() string {
	add, end := o.find("ADD", "CONSTRAINT"), o.find(";")
	if !o.has(0, "ALTER", "TABLE") || add < 0 || !o.has(add+3, "CHECK") || !o.has(end-1, ")") && !o.has(end-2, "NO", "INHERIT") {
		return o.sql
	}
	return o.insert(end, " NOT VALID; UPDATE pg_catalog.pg_constraint SET convalidated = true "+
		"WHERE contype = 'c' AND NOT convalidated AND xmin = pg_catalog.pg_current_xact_id()::pg_catalog.xid")
}

// withoutNumbers is its SQL without the parameters of a sequence, which are each node's own.
func (o object) withoutNumbers() string {
	return o.without(o.find("START", "WITH"), o.find("CACHE")+1)
}
