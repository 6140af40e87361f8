package initcopy

import (
	"fmt"
	"strings"

	"mtm/internal/mtm"
)

// tableQuery stands for the query "SELECT columns FROM ONLY table", followed by the text in rest.
type tableQuery struct {
	table, columns, rest string
	// whole is true if the query reads plain columns of all rows of a table. COPY needs no plan for that, and so evaluates no expression.
	whole bool
}

// direct returns a COPY statement that runs the query with the session's own rights.
func (q tableQuery) direct() string {
	if q.whole {
		return "COPY " + q.table + " (" + q.columns + ") TO STDOUT" + rawBytes
	}
	return "COPY (SELECT " + q.columns + " FROM ONLY " + q.table + q.rest + ") TO STDOUT" + rawBytes
}

// lent returns a COPY TO statement that runs the query without superuser rights, since even planning it may call a user's function, as in an index
// expression. It runs as the table's owner or, if that is a superuser, as that user (mtm.controlling_role). mtm.read_as, which switches the role,
// returns one text column, so each row passes through it as an array. The output equals a plain COPY's.
func (q tableQuery) lent() string {
	n := countColumns(q.columns)
	names, texts, values := make([]string, n), make([]string, n), make([]string, n)
	for i := range n {
		names[i], values[i] = fmt.Sprintf("c%d", i), fmt.Sprintf("r[%d]", i+1)
		texts[i] = fmt.Sprintf(`CASE WHEN c%d IS DISTINCT FROM NULL THEN concat(c%[1]d) COLLATE "C" END`, i)
	}
	query := "SELECT ARRAY[" + strings.Join(texts, ", ") + "]::text[]::text FROM (SELECT " + q.columns + " FROM t" + q.rest + ") q"
	if n > 0 {
		query += " (" + strings.Join(names, ", ") + ")"
	}
	return "COPY (SELECT " + strings.Join(values, ", ") + " FROM (SELECT one::text[] AS r FROM mtm.read_as(" + mtm.QuoteLiteral(q.table) + ", " +
		mtm.QuoteLiteral(query) + ") one OFFSET 0) s) TO STDOUT" + rawBytes
}

// countColumns counts the items of a select list.
func countColumns(list string) int {
	return len(lex(list).Items()) // PostgreSQL also rejects any list that the lexer rejects
}
