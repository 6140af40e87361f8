package ddltext

import (
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/sqltoken"
)

// WithoutRows turns CREATE TABLE … AS, SELECT … INTO, CREATE and REFRESH MATERIALIZED VIEW into statements that make the table and
// leave it empty: the rows follow, so that what a volatile expression computed is the same everywhere. ok is false for all
// other statements, whose text is returned as it is; but of ALTER TABLE … ATTACH PARTITION nothing is left: see followBounds.
//
// It reads PostgreSQL's tokens (a lexer, which needs no bound on nesting), never the grammar. escapes: a backslash is one in plain strings, too
// (standard_conforming_strings = off), which the lexer does not know; outside of strings it ends nothing, so none of them matters.
func WithoutRows(text string, escapes bool) (sql string, ok bool) {
	scanned := ScanText(text, escapes)
	top := topLevel(scanned.Text)
	if top.At(0) == t.Token_EXPLAIN { // ANALYZE, or it would not be here
		if at := top.Find(t.Token_CREATE, t.Token_SELECT, t.Token_WITH, t.Token_VALUES); at > 0 {
			return WithoutRows(text[top.Tokens[at].Start:], escapes)
		}
	}
	for _, token := range scanned.Tokens { // it is not scanned again: that would not be how it was read
		if token.Code != ';' {
			top.Source = text[:token.End]
		}
	}
	switch {
	case top.At(0) == t.Token_CREATE && fillsTable(top):
		return withNoData(top), true
	case top.Among(0, t.Token_SELECT, t.Token_WITH, t.Token_VALUES):
		if sql, ok = intoWithoutRows(top); ok {
			return sql, true
		}
	case top.At(0) == t.Token_REFRESH:
		if top.At(3) == t.Token_CONCURRENTLY {
			top.Source = top.Source[:top.Tokens[3].Start] + strings.Repeat(" ", len(top.Word(3))) + top.Source[top.Tokens[3].End:]
		}
		return withNoData(top), true
	case top.Is(0, t.Token_ALTER, t.Token_TABLE) && top.Contains(t.Token_ATTACH, t.Token_PARTITION):
		return "", false
	}
	return text, false
}

// topLevel has the tokens outside all parentheses, without a final semicolon; none if there is a second statement.
func topLevel(all sqltoken.Text) (top sqltoken.Text) {
	depth := 0
	for _, token := range all.Tokens {
		if depth += token.Nesting(); depth == 0 && token.Nesting() == 0 {
			top.Tokens = append(top.Tokens, token)
		}
	}
	switch end := top.Find(';'); end {
	case -1:
		return top
	case len(top.Tokens) - 1:
		return top.Part(0, end)
	}
	return sqltoken.Text{}
}

// fillsTable reports whether a CREATE is of a table or materialized view AS a query. A temporary table is not ours.
func fillsTable(top sqltoken.Text) bool {
	return top.Among(top.Skip(1, t.Token_UNLOGGED), t.Token_TABLE, t.Token_MATERIALIZED) &&
		top.At(top.Find(t.Token_AS, t.Token_PARTITION, t.Token_INHERITS)) == t.Token_AS
}

// withNoData puts WITH NO DATA at the end of the statement, in the place of its own WITH [NO] DATA.
func withNoData(top sqltoken.Text) string {
	for _, clause := range [][]string{{"with", "data"}, {"with", "no", "data"}} {
		if at := len(top.Tokens) - len(clause); top.Says(at, clause...) {
			return top.Source[:top.Tokens[at].Start] + " WITH NO DATA"
		}
	}
	return top.Source + " WITH NO DATA"
}

// intoWithoutRows turns SELECT … INTO [UNLOGGED] [TABLE] name … into CREATE TABLE name AS SELECT … WITH NO DATA.
func intoWithoutRows(top sqltoken.Text) (string, bool) {
	into, create := top.Find(t.Token_INTO), "CREATE TABLE "
	if top.At(into+1) == t.Token_UNLOGGED {
		create = "CREATE UNLOGGED TABLE "
	}
	first := top.Skip(top.Skip(into+1, t.Token_UNLOGGED), t.Token_TABLE)
	last := first
	for top.At(last+1) == '.' {
		last += 2
	}
	if into < 0 || last >= len(top.Tokens) {
		return "", false
	}
	return create + top.Span(first, last) + " AS " + top.Source[:top.Tokens[into].Start] + top.Source[top.Tokens[last].End:] + " WITH NO DATA", true
}
