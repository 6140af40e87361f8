package sqltoken

import (
	"slices"
	"strings"
	"testing"

	pgquery "github.com/pganalyze/pg_query_go/v6"
	"github.com/stretchr/testify/require"
)

// statements are valid, and most have a semicolon or a word that looks like an end.
var statements = []string{
	`SELECT ';', $a$;$a$, "a;b", U&"d\0061t", U&'d\0061t', E'\';', B'1', X'f', (ARRAY[1, 2])[1] /* ; /* ; */ */ + 1`,
	`CREATE TABLE U&"a" (U&"b!0061" UESCAPE '!' int)`,
	"BEGIN",
	"END",
	"CREATE RULE r AS ON INSERT TO t DO (NOTIFY a; NOTIFY b)",
	"CREATE TABLE t AS SELECT begin atomic FROM u",
	"CREATE FUNCTION f(begin atomic) RETURNS int RETURN CASE WHEN true THEN 1 END",
	"CREATE PROCEDURE p() BEGIN ATOMIC END",
	"CREATE OR REPLACE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT CASE WHEN true THEN 1 END; SELECT 2;; END",
	"CREATE PROCEDURE p() BEGIN ATOMIC SELECT 1 AS case; END",
	"CREATE PROCEDURE p() BEGIN ATOMIC SELECT t.end, atomic end FROM t; SELECT begin atomic FROM t; END",
	"CREATE PROCEDURE p() BEGIN ATOMIC CREATE PROCEDURE q() BEGIN ATOMIC SELECT 1; END; SELECT 2; END",
}

func split(t *testing.T, text string) (all []string) {
	lexed, ok := Lex(text)
	require.True(t, ok, text)
	for one := range lexed.Statements() {
		all = append(all, one.Span(0, len(one.Tokens)-1))
	}
	return all
}

func TestStatementsEndWhereTheParserEndsThem(t *testing.T) {
	for _, one := range statements {
		text := ";" + one + "; -- ;\n;COMMIT"
		parsed, err := pgquery.Parse(text)
		require.NoError(t, err, one)
		require.Len(t, parsed.Stmts, 2, one)
		require.Equal(t, []string{one, "COMMIT"}, split(t, text))
	}
	require.Equal(t, statements, split(t, strings.Join(statements, ";")))
}

// FuzzScan compares with the library's own decoder, which allocates each token.
func FuzzScan(f *testing.F) {
	for _, one := range statements {
		f.Add(one)
	}
	f.Add("SELECT 'open")
	f.Add("SELECT \"\xe9\", \xe9")
	f.Fuzz(func(t *testing.T, text string) {
		tokens, ok := Scan(text)
		want, err := pgquery.Scan(text)
		require.Equal(t, err == nil, ok)
		kept := slices.DeleteFunc(want.GetTokens(), func(t *pgquery.ScanToken) bool {
			return t.Token == pgquery.Token_SQL_COMMENT || t.Token == pgquery.Token_C_COMMENT
		})
		require.Len(t, tokens, len(kept))
		for i, w := range kept {
			require.Equal(t, Token{int(w.Start), int(w.End), w.Token, tokens[i].Alias}, tokens[i])
		}
		for one := range (Text{text, tokens}).Statements() {
			require.NotEmpty(t, one.Tokens)
		}
	})
}

func TestSlow(t *testing.T) {
	for unit, slow := range map[string]bool{"+": true, "-/**/": true, "/*": true, "/**/=": true, "-": false, "*": false, "=": false, "+ ": false, "/* ": false} {
		require.Equal(t, slow, Slow(strings.Repeat(unit, 1000)), unit)
	}
}
