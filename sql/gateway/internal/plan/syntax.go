package plan

import (
	"strings"

	"mtm/internal/pg/pgname"
	"mtm/sql/statement"
)

// SyntaxChecks returns texts that PostgreSQL accepts in Parse messages if, and only if, it finds no syntax error in the query string of stmts.
// To parse them analyzes nothing, and takes no snapshot and no lock.
//
// A Parse of the string itself always fails, which would abort an open block and leave an error in the log. But the body of a function is a list
// of any statements, so the first text is the definition of a function, which is never run.
func SyntaxChecks(stmts []Statement) []string {
	source, done := stmts[0].Source, 0
	var body strings.Builder
	var apart []string
	body.WriteString("CREATE FUNCTION _mtm_syntax() BEGIN ATOMIC ")
	for _, st := range stmts {
		if st.differsInBody() {
			body.WriteString(source[done:st.Start])
			done, apart = st.End, append(apart, st.Own())
		}
	}
	body.WriteString(source[done:])
	body.WriteString("\n; END")
	return append([]string{body.String()}, apart...)
}

// differsInBody reports whether st may be one that the grammar of a function's body takes otherwise: it lacks BEGIN and END, and adds RETURN.
func (st Statement) differsInBody() bool {
	const word = "return"
	text := st.Own()
	return st.Kind == statement.Begin || st.Kind == statement.Commit || pgname.SameFolded(text[:min(len(text), len(word))], word)
}
