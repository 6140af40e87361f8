package ddltext

import (
	"slices"
	"strings"

	pg_query "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/base/pgname"
	"mtm/internal/base/sqltoken"
)

// WithoutRows turns CREATE TABLE … AS, SELECT … INTO, CREATE and REFRESH MATERIALIZED VIEW into statements that make the table and
// leave it empty: the rows follow, so that what a volatile expression computed is the same everywhere. ok is false for all
// other statements, whose text is returned as it is; but of ALTER TABLE … ATTACH PARTITION nothing is left: see followBounds.
//
// It reads PostgreSQL's tokens (a lexer, which needs no bound on nesting), never the grammar. escapes: a backslash is one in plain strings, too
// (standard_conforming_strings = off), which the lexer does not know; outside of strings it ends nothing, so none of them matters.
func WithoutRows(text string, escapes bool) (sql string, ok bool) {
	scanned := ScanText(text, escapes)
	tokens := topLevel(scanned.Tokens)
	if len(tokens) > 0 && tokens[0].Code == pg_query.Token_EXPLAIN { // ANALYZE, or it would not be here
		for k, tok := range tokens {
			switch tok.Code {
			case pg_query.Token_CREATE, pg_query.Token_SELECT, pg_query.Token_WITH, pg_query.Token_VALUES:
				return WithoutRows(text[tok.Start:], escapes)
			case pg_query.Token_EXPLAIN, pg_query.Token_ANALYZE, pg_query.Token_ANALYSE, pg_query.Token_VERBOSE:
				if k < 3 {
					continue
				}
			}
			break
		}
	}
	if len(tokens) == 0 {
		return text, false
	}
	statement := text[:textEnd(scanned.Tokens)] // not to be scanned again: that would not be how it was read
	switch tokens[0].Code {
	case pg_query.Token_CREATE:
		sql, ok = ctasWithoutRows(statement, tokens)
	case pg_query.Token_SELECT, pg_query.Token_WITH, pg_query.Token_VALUES:
		sql, ok = intoWithoutRows(statement, tokens)
	case pg_query.Token_REFRESH:
		sql, ok = refreshWithoutRows(statement, tokens)
	case pg_query.Token_ALTER:
		if attaches(tokens) {
			return "", false
		}
	}
	if !ok {
		return text, false
	}
	return sql, true
}

// attaches reports whether it is ALTER TABLE … ATTACH PARTITION, which does nothing else.
func attaches(tokens []sqltoken.Token) bool {
	if len(tokens) < 2 || tokens[1].Code != pg_query.Token_TABLE {
		return false
	}
	at := slices.IndexFunc(tokens, func(tok sqltoken.Token) bool { return tok.Code == pg_query.Token_ATTACH })
	return at > 0 && at+1 < len(tokens) && tokens[at+1].Code == pg_query.Token_PARTITION
}

// refreshWithoutRows handles REFRESH MATERIALIZED VIEW [CONCURRENTLY] name [WITH [NO] DATA].
func refreshWithoutRows(text string, tokens []sqltoken.Token) (string, bool) {
	if len(tokens) > 3 && tokens[3].Code == pg_query.Token_CONCURRENTLY {
		text = text[:tokens[3].Start] + strings.Repeat(" ", tokens[3].End-tokens[3].Start) + text[tokens[3].End:]
	}
	return text[:cutWithData(text, tokens)] + " WITH NO DATA", true
}

// topLevel lists the tokens outside all parentheses, without a final semicolon; nil if there is a second
// statement.
func topLevel(all []sqltoken.Token) []sqltoken.Token {
	var tokens []sqltoken.Token
	depth := 0
	for _, tok := range all {
		if depth += tok.Nesting(); depth == 0 && tok.Nesting() == 0 {
			tokens = append(tokens, tok)
		}
	}
	for i, tok := range tokens {
		if tok.Code == pg_query.Token_ASCII_59 {
			if i != len(tokens)-1 {
				return nil
			}
			return tokens[:i]
		}
	}
	return tokens
}

// ctasWithoutRows handles CREATE [TEMP …|UNLOGGED] TABLE and CREATE MATERIALIZED VIEW … AS query [WITH [NO] DATA]. A temporary table is not ours.
func ctasWithoutRows(text string, tokens []sqltoken.Token) (string, bool) {
	i := 1
	for i < len(tokens) && tokens[i].Code == pg_query.Token_UNLOGGED {
		i++
	}
	if i >= len(tokens) || tokens[i].Code != pg_query.Token_TABLE && tokens[i].Code != pg_query.Token_MATERIALIZED {
		return text, false
	}
	for ; i < len(tokens); i++ {
		switch tokens[i].Code {
		case pg_query.Token_PARTITION, pg_query.Token_INHERITS:
			return text, false
		case pg_query.Token_AS:
			return text[:cutWithData(text, tokens)] + " WITH NO DATA", true
		}
	}
	return text, false
}

// cutWithData is where the statement ends, less WITH [NO] DATA.
func cutWithData(text string, tokens []sqltoken.Token) int {
	n := len(tokens)
	if n >= 2 && tokens[n-1].Code == pg_query.Token_DATA_P {
		k := n - 2
		if tokens[k].Code == pg_query.Token_NO {
			k--
		}
		if k >= 0 && isWith(text, tokens[k]) {
			return tokens[k].Start
		}
	}
	return len(text)
}

func isWith(text string, tok sqltoken.Token) bool {
	return pgname.SameFolded(text[tok.Start:tok.End], "with")
}

// textEnd is the end of the last token that is not the final semicolon.
func textEnd(tokens []sqltoken.Token) (end int) {
	for _, tok := range tokens {
		if tok.Code != pg_query.Token_ASCII_59 {
			end = tok.End
		}
	}
	return end
}

// intoWithoutRows turns SELECT … INTO [UNLOGGED] [TABLE] name … into CREATE TABLE name AS SELECT … WITH NO DATA.
func intoWithoutRows(text string, tokens []sqltoken.Token) (string, bool) {
	for i, tok := range tokens {
		if tok.Code != pg_query.Token_INTO {
			continue
		}
		k := i + 1
		unlogged := ""
		if k < len(tokens) && tokens[k].Code == pg_query.Token_UNLOGGED {
			unlogged = "UNLOGGED "
			k++
		}
		if k < len(tokens) && tokens[k].Code == pg_query.Token_TABLE {
			k++
		}
		first := k
		for k+2 < len(tokens) && tokens[k+1].Code == pg_query.Token_ASCII_46 {
			k += 2
		}
		if k >= len(tokens) {
			return text, false
		}
		name := text[tokens[first].Start:tokens[k].End]
		rest := text[:tok.Start] + text[tokens[k].End:]
		return "CREATE " + unlogged + "TABLE " + name + " AS " + rest + " WITH NO DATA", true
	}
	return text, false
}
