package ddltext

import (
	"cmp"
	"slices"
	"strings"
	"unicode"

	pg_query "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/sqltoken"
	"mtm/internal/text/anybytes"
)

// RunningStatement returns the content of an "mtm.ddl" message with its text cut down to the one statement that ran. The text of DDL in a function
// comes from PostgreSQL's error context, which has the whole string of an EXECUTE, or the whole body of an SQL function.
func RunningStatement(content []byte) []byte {
	var d Message
	if anybytes.Unmarshal(content, &d) != nil || d.Nth == 0 || !strings.Contains(d.Text, ";") {
		return content
	}
	all := splitStatements(d.Text, d.Escapes())
	if !d.CountsAll {
		all = slices.DeleteFunc(all, func(s Text) bool { return !s.FiresEventTriggers() })
	}
	if len(all) == 0 {
		return content
	}
	d.Text, d.Nth = all[(d.Nth-1)%len(all)].String(), 0
	one, err := anybytes.Marshal(d)
	if err != nil {
		return content
	}
	return one
}

// Text is a sequence of SQL tokens, without comments, together with the source text that they point into.
type Text struct{ sqltoken.Text }

// ScanText splits text into PostgreSQL's tokens. The result has no tokens if the lexer rejects the text. escapes means that a backslash is an escape
// in plain strings (standard_conforming_strings = off).
func ScanText(text string, escapes bool) Text {
	read := text
	if escapes {
		read = strings.NewReplacer(`\\`, "xx", `\'`, "xx").Replace(text)
	}
	tokens, _ := sqltoken.Scan(read)
	for i := 1; i < len(tokens); i++ {
		if tokens[i-1].Code == '.' && tokens[i].Code != '*' && tokens[i].Code != pg_query.Token_UIDENT {
			tokens[i].Code = pg_query.Token_IDENT // After a dot, even a reserved word is an identifier.
		}
	}
	return Text{sqltoken.Text{Source: text, Tokens: tokens}}
}

func (s Text) clauses() sqltoken.Clauses { return sqltoken.ReadClauses(s.Text) }

// String returns the source text from the first token to the last.
func (s Text) String() string { return s.Span(0, len(s.Tokens)-1) }

// Constants returns the values of the string constants in s. It omits strings after AS or IS, such as a routine's body or a comment.
func (s Text) Constants() (all []string) {
	for i, tok := range s.Tokens {
		if (tok.Code == pg_query.Token_SCONST || tok.Code == pg_query.Token_USCONST) && s.Folded(i-1) != "as" && s.Folded(i-1) != "is" {
			value, _ := sqltoken.Unquote(s.Word(i))
			all = append(all, cmp.Or(value, s.Word(i)))
		}
	}
	return all
}

// Names returns the tokens of s that may be identifiers or operators, with Unicode escapes resolved.
func (s Text) Names() (all []string) {
	for i, tok := range s.Tokens {
		if tok.Code == pg_query.Token_UIDENT {
			name, _ := sqltoken.Unquote(s.Word(i))
			all = append(all, name)
		} else if tok.Code != pg_query.Token_SCONST && tok.Code > unicode.MaxASCII || strings.ContainsRune("+-*/<>=%^", rune(tok.Code)) {
			all = append(all, s.Folded(i))
		}
	}
	return all
}

func splitStatements(text string, escapes bool) (all []Text) {
	for one := range ScanText(text, escapes).Statements() {
		all = append(all, Text{one})
	}
	return all
}

// FiresEventTriggers reports whether the statement fires event triggers (PostgreSQL manual, "Event Trigger Firing Matrix"). It must agree with
// mtm.nested_ddl, which counts such statements to tell which one of a function's body is running.
func (s Text) FiresEventTriggers() bool {
	switch s.Folded(0) {
	case "create", "alter", "drop":
		return !s.namesUncounted(1)
	case "comment", "security":
		return !s.namesUncounted(s.find("on") + 1)
	case "grant", "revoke":
		on := s.find("on")
		return on > 0 && (!s.namesUncounted(on+1) || slices.Contains([]string{"to", "from", ",", "."}, s.Folded(on+2)))
	case "refresh", "import":
		return true
	case "select", "with":
		into := s.find("into")
		return into > 0 && s.Folded(into-1) != "insert" && s.Folded(into-1) != "merge"
	}
	return false
}

// namesUncounted reports whether token i begins an object type, such as ROLE, whose DDL fires no event triggers or is not replicated. Such DDL is not
// counted when mtm works out which statement of a function is running.
func (s Text) namesUncounted(i int) bool {
	switch s.Folded(i) {
	case "role", "group", "database", "tablespace", "parameter", "system", "subscription":
		return true
	case "user":
		return s.Folded(i+1) != "mapping"
	case "event":
		return s.Folded(i+1) == "trigger"
	}
	return false
}

// find returns the index of the first token outside parentheses that is the keyword word, or -1.
func (s Text) find(word string) int {
	depth := 0
	for i := range s.Tokens {
		if depth += s.Tokens[i].Nesting(); depth == 0 && s.Folded(i) == word && s.Folded(i-1) != "." && s.Folded(i-1) != "as" {
			return i
		}
	}
	return -1
}
