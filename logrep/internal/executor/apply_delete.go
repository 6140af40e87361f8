package executor

import (
	"bytes"
	"strings"

	"mtm/logrep/internal/postgres"
	"mtm/logrep/pgoutput"
)

// contentKey is all of a row as one text: rows with the same values have the same, others another. It counts no characters: in a database
// without an encoding PostgreSQL counts bytes.
func contentKey(row pgoutput.Tuple) string {
	var b strings.Builder
	for _, v := range row {
		if v.Kind == pgoutput.Null {
			b.WriteByte('n')
			continue
		}
		b.WriteByte('v')
		b.Write(bytes.ReplaceAll(v.Data, []byte("|"), []byte("||")))
		b.WriteString("|.")
	}
	return b.String()
}

// contentKeySQL is contentKey in SQL, for row t.
func (rel *applyRel) contentKeySQL() string {
	parts := make([]string, len(rel.Columns))
	for i, c := range rel.Columns {
		col := "t." + postgres.QuoteIdent(c.Name)
		parts[i] = "CASE WHEN " + col + " IS DISTINCT FROM NULL THEN 'v'" + concatOp + "pg_catalog.replace(" + rel.textOf(i, col) +
			`, '|', '||')` + concatOp + `'|.' ELSE 'n' END`
	}
	return "(" + strings.Join(parts, concatOp) + `) COLLATE pg_catalog."C"`
}

// matchByContent adds to each of rows, which are v, the place of a row of rel with this content: of equal rows, another for each.
// A statement for one such row may scan the whole table; this scans it once for all. The rows keep their order.
func (rel *applyRel) matchByContent(target, rows, content string) string {
	return "(WITH v AS MATERIALIZED (SELECT *, pg_catalog.row_number() OVER () AS turn FROM " + rows + " v) " +
		"SELECT d.*, m.place FROM (SELECT place, k, pg_catalog.row_number() OVER (PARTITION BY k) AS n " +
		"FROM (SELECT t.ctid AS place, " + rel.contentKeySQL() + " AS k FROM ONLY " + target + " t) r " +
		"WHERE (k" + equalOp + "ANY (SELECT " + content + " FROM v)) IS TRUE) m FULL JOIN (" + // both leave the planner no nested loop
		"SELECT v.*, " + content + " AS k, pg_catalog.row_number() OVER (PARTITION BY " + content + ") AS n FROM v) d " +
		"ON m.k" + equalOp + "d.k AND m.n" + equalOp + "d.n WHERE COALESCE(d.n, 0) OPERATOR(pg_catalog.>) 0 ORDER BY d.turn OFFSET 0)"
}

// textArray is an array in PostgreSQL's text form.
func textArray(values []string) []byte {
	b := []byte{'{'}
	for i, v := range values {
		if i > 0 {
			b = append(b, ',')
		}
		b = append(b, '"')
		for j := range len(v) {
			if v[j] == '"' || v[j] == '\\' {
				b = append(b, '\\')
			}
			b = append(b, v[j])
		}
		b = append(b, '"')
	}
	return append(b, '}')
}
