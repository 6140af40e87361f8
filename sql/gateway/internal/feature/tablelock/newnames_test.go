package tablelock

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/sql/statement"
)

func needsOfText(text string) needs {
	stmts, _ := statement.Split(text)
	if len(stmts) == 0 {
		return needs{}
	}
	return needsOf(stmts[0], stmts[0].Text(text))
}

func TestNewNames(t *testing.T) {
	for text, want := range map[string][]newName{
		`create unlogged table if not exists s . "T"(i int)`:          {{kind: "relation", name: `s."T"`}},
		"CREATE OR REPLACE RECURSIVE VIEW v (i) AS SELECT 1":          {{kind: "relation", name: "v"}},
		"CREATE MATERIALIZED VIEW m AS SELECT 1":                      {{kind: "relation", name: "m"}},
		"SELECT 1 INTO TABLE t":                                       {{kind: "relation", name: "t"}},
		"CREATE UNIQUE INDEX i ON ONLY s.t (a)":                       {{kind: "relation", name: "i", beside: "s.t"}},
		"CREATE INDEX ON t (a)":                                       {{kind: "index on", name: "t", beside: "t"}},
		"ALTER TABLE IF EXISTS s.t RENAME TO u":                       {{kind: "relation", name: "u", beside: "s.t"}},
		"CREATE FUNCTION f(CHAR(1)) RETURNS int RETURN (1)":           {{kind: "routine", name: "f", signature: " ( char ( 1 ) )"}},
		"CREATE SCHEMA AUTHORIZATION ann":                             {{kind: "schema", name: "ann"}},
		"DO 'BEGIN CREATE USER b; CREATE ROLE a; CREATE ROLE a; END'": {{kind: "role", name: "a"}, {kind: "role", name: "b"}},
		"CREATE USER MAPPING FOR ann SERVER s":                        nil,
		"CREATE TEMP TABLE t ()":                                      nil,
		"ALTER TABLE t RENAME a TO b":                                 nil,
	} {
		require.Equal(t, want, needsOfText(text).names, text)
	}
}

func FuzzNewNames(f *testing.F) {
	for _, text := range []string{"CREATE", "CREATE TABLE IF NOT EXISTS", "CREATE INDEX a.", "CREATE FUNCTION f(", "ALTER TABLE", "DO 'CREATE ROLE'"} {
		f.Add(text)
	}
	f.Fuzz(func(_ *testing.T, text string) { needsOfText(text) })
}
