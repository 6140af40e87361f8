package plan

import (
	"fmt"
	"strings"

	"mtm/internal/pg/sqltoken"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// Unguard turns the read-only default off, from which each transaction of a procedure takes its mode.
var Unguard = Once("SELECT pg_catalog.set_config('" + Guard + "', 'off', false)")

// IsQuery reports whether s returns rows.
func (s Step) IsQuery() bool {
	text := strings.TrimSpace(s.Text)
	return strings.HasPrefix(text, "SELECT") || strings.HasPrefix(text, "WITH")
}

// AtBind returns a query that runs s when it is bound (mtm.run_at_bind).
func (s Step) AtBind() string {
	params := make([]string, len(s.Params))
	for i, p := range s.Params {
		params[i] = Literal(p)
	}
	return fmt.Sprintf("SELECT mtm.run_at_bind(%s, ARRAY[%s]::pg_catalog.text[], %t)", Literal(s.Text), strings.Join(params, ", "), s.IsQuery())
}

// Literal returns text as a string constant that means the same under every setting.
func Literal(text string) string {
	tag := "$mtm"
	for strings.Contains(text, tag) {
		tag += "_"
	}
	return tag + "$" + text + tag + "$"
}

// The beginning of a CALL that cannot be tokenized as a whole may have this many bytes, and parentheses in its comments.
const maxHead, maxHeadParentheses = 4096, 16

// CallHead returns text up to the parenthesis behind the name of its CALL, if that part is read alike under every setting, and otherwise "".
func CallHead(text string) string {
	text = text[:min(len(text), maxHead)]
	for end, tries := 0, 0; tries < maxHeadParentheses; tries++ {
		next := strings.IndexByte(text[end:], '(')
		if end += next + 1; next < 0 || !IsASCII(text[:end]) || strings.Contains(text[:end], `\`) {
			break
		}
		if head, _ := sqltoken.Lex(text[:end]); len(head.Tokens) > 0 && head.Tokens[len(head.Tokens)-1].End == end {
			if head.Says(0, "call") {
				return text[:end]
			}
			break
		}
	}
	return ""
}

func (st Statement) isDo() bool { return st.Body.Commands&statement.Anonymous != 0 }

// MayCall reports whether st may be a CALL or a DO that hooks can serve. A ROLLBACK would part the two steps around one that sets the guard.
func (st Statement) MayCall() bool {
	if st.Statement == Unread.Statement {
		return st.Source != ""
	}
	return st.isDo() && !st.Has(statement.SetsGuard) || st.Kind == statement.Write && !st.Has(statement.PlainDML) && graph.Mentions(&st.Body, "call")
}

// MayCommit reports whether st may be a CALL or DO that reaches a COMMIT or ROLLBACK. If that is missed, PostgreSQL refuses them.
func (s *State) MayCommit(st Statement) bool {
	if s.ReadOnly.Current || !st.MayCall() {
		return false
	}
	may := st.Kind == statement.Unknown || graph.Mentions(&st.Body, "commit", "rollback")
	graph.Roots(&st.Body, func(n graph.Node, _ bool) { may = may || s.Node.Catalog.Reach(n).Traits&graph.Commits != 0 })
	return may
}

// Hookable reports whether PostgreSQL reads st, which was sent under the settings then, as the gateway has when it placed the hooks.
func (s *Settings) Hookable(st Statement, then Lexing) bool {
	return s.ReadsAs(then, st.Source) && (!st.isDo() || !s.converts(st.Source))
}

// RunsBare reports whether st is known to end no transaction if it runs outside a block.
func (st Statement) RunsBare() bool {
	switch st.Kind {
	case statement.Write:
		return st.Has(statement.PlainDML)
	case statement.Read:
		return !st.Has(statement.BlockOnly)
	}
	return st.Kind == statement.Session && !st.Has(statement.DiscardsAll)
}

// RunsOn describes a transaction that a procedure's COMMIT ends or has begun. It may do anything that the client's statement st may, and is
// not prepared: no retry could make up for a refused PREPARE TRANSACTION.
func (s *State) RunsOn(st Statement) {
	s.Completed("BEGIN", false)
	s.Runs(st)
	b := &s.Block
	b.Temporary, b.tags, b.ran.unlisted = true, b.tags|tagRan|tagAlters, true
}
