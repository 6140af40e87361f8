package differential

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// tokenPattern reads the first token of generated SQL, or the tag that opens a dollar quote. It shares no code with the lexer under test.
var tokenPattern = regexp.MustCompile(`^(?s:\s+|/\*.*?\*/|E'(?:[^'\\]|\\.|'')*'|'(?:[^']|'')*'|"(?:[^"]|"")*"|\$[a-z]*\$|\$\d+|\d+(?:\.\d+)?|\w+|[-+*/<>=~!@#%^&|:]+|.)`)

// The dollar quotes that hold code. Any other holds data.
const executedTag = "$e$" // the operand of EXECUTE, which may be an expression

var codeTags = []string{"$b$", "$c$", executedTag}

// Templates have keywords in upper case, and names in lower case. These words in lower case cannot be quoted.
var unquotable = strings.Fields(`int integer bigint boolean numeric varchar character varying double precision timestamp with without time zone
	interval true false nullif coalesce current_user raise_exception integrity_constraint_violation`)

// decoys look like SQL, or like the output of a tool, and stand in comments and strings.
var decoys = []string{
	"set default", "using random()", "restart", "increment by 7", "then run setval(1)", "select pg_catalog.setval('q', 1)",
	"; alter table t1 replica identity full;", "; alter sequence fixture.ids1_v1_seq restart;", "(like t1 including all)",
	"create temp table x on pg_temp.x", "current_setting('app.other')", "on all tables in schema public", "; commit;", "reassign owned",
	"alter database postgres", "create role x password 'x'", "create extension", "concurrently", "with hold", "; lock table t1;", "notify jobs;",
	"for update", "mtm.set_sequence(", "it's", `"`, `\`, "\nPL/pgSQL function f() line 1 at SQL statement\nSQL statement \"",
	"\n--\n-- Name: t1; Type: INDEX; Schema: public; Owner: -\n--\n",
}

// speller writes a statement in another way that means the same to PostgreSQL.
type speller struct {
	rand  *rand.Rand
	every int // of so many tokens and gaps, one changes
}

// respell leaves one statement in four as it is.
func respell(r *rand.Rand, txn transaction) {
	for _, request := range txn {
		for i, s := range request.statements {
			if every := pick(r, []int{0, 2, 4, 12}); every > 0 {
				request.statements[i].spelt = speller{r, every}.code(s.sql)
			}
		}
	}
}

func (s speller) changes() bool { return s.rand.IntN(s.every) == 0 }

func (s speller) code(sql string) string {
	var out strings.Builder
	out.WriteString(s.gap(""))
	for sql != "" {
		token := tokenPattern.FindString(sql)
		sql = sql[len(token):]
		if token[0] == '$' && strings.HasSuffix(token, "$") {
			var body string
			body, sql, _ = strings.Cut(sql, token)
			out.WriteString(s.dollarQuote(token, body))
		} else {
			out.WriteString(s.token(token))
		}
	}
	return out.String() + s.gap("")
}

func (s speller) token(token string) string {
	switch first := rune(token[0]); {
	case unicode.IsSpace(first):
		return s.gap(token)
	case !s.changes() || strings.HasPrefix(token, "E'") || token == preparedName:
		return token
	case strings.ContainsRune("(),.;", first):
		return s.gap("") + token + s.gap("")
	case first == '\'':
		return s.constant(strings.ReplaceAll(token[1:len(token)-1], "''", "'"))
	case unicode.IsLetter(first):
		return s.word(token)
	}
	return token
}

func (s speller) gap(usual string) string {
	if !s.changes() {
		return usual
	}
	decoy := pick(s.rand, decoys)
	return pick(s.rand, []string{"\n", "\r\n\t", "\f", "/**/", "/* " + decoy + " */", "/* /* */ " + decoy + " */", " -- " + strings.ReplaceAll(decoy, "\n", " ") + "\n"})
}

func (s speller) word(word string) string {
	lower := strings.ToLower(word)
	ways := []string{lower, strings.ToUpper(word), strings.ToUpper(word[:1]) + lower[1:]}
	if word == lower && !slices.Contains(unquotable, word) {
		ways[0] = `"` + word + `"`
		ways = append(ways, ways[0], ways[0], fmt.Sprintf(`U&"\%04x%s"`, word[0], word[1:]))
	}
	return pick(s.rand, ways)
}

func (s speller) dollarQuote(tag, body string) string {
	if slices.Contains(codeTags, tag) {
		body = s.code(body)
	}
	switch {
	case !s.changes():
		return tag + body + tag
	case tag == executedTag:
		head, tail := s.split(body)
		return literal(head) + " || " + literal(tail)
	}
	return s.constant(body)
}

func (s speller) constant(text string) string {
	head, tail := s.split(text)
	tag := fmt.Sprintf("$s%d$", len(text)) // a constant within it is shorter
	if len(text) == 1 && unicode.IsLetter(rune(text[0])) {
		tag = "'" // between dollars it could be one of codeTags
	}
	return pick(s.rand, []string{
		literal(text),
		literal(head) + "\n" + literal(tail),
		tag + text + tag,
		"E'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`, "\n", `\n`, "t", `\164`).Replace(text) + "'",
		"U&" + literal(strings.NewReplacer(`\`, `\\`, "n", `\006e`).Replace(text)),
	})
}

func (s speller) split(text string) (head, tail string) {
	letters := []rune(text)
	at := s.rand.IntN(len(letters) + 1)
	return string(letters[:at]), string(letters[at:])
}

func literal(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }
