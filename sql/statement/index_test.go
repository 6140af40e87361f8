package statement

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestParseIndex(t *testing.T) {
	for text, want := range map[string]Index{
		"create index on t (a)": {Table: "t", from: "on t (a)"},
		`CREATE UNIQUE INDEX IF NOT EXISTS "I" ON ONLY s . /* */ "T" (lower(a))`: {
			Name: `"I"`, Table: `s."T"`, Expressions: true, unique: true, from: `ON ONLY s . /* */ "T" (lower(a))`,
		},
		"create index on t ((json_value(j, p returning d)))":  {Table: "t", Expressions: true, Strings: true, from: "on t ((json_value(j, p returning d)))"},
		"create index on t (lower(name)) where a is not null": {Table: "t", Expressions: true, from: "on t (lower(name)) where a is not null"},

		"create index if on t (a) where a <> 'x'": {Name: "if", Table: "t", Expressions: true, Strings: true, from: "on t (a) where a <> 'x'"},
		"drop index if exists s.i restrict":       {Drop: true, Name: "s.i"},
	} {
		got, ok := ParseIndex(text)
		require.True(t, ok, text)
		require.Equal(t, want, got, text)
	}
	for _, text := range []string{
		"", "drop index", "drop index a, b", "drop index a cascade", "create index i on", "create index on t (a); drop table t",
		"create index on t (a) where a > 'now'", "alter table t detach partition p",
	} {
		_, ok := ParseIndex(text)
		require.False(t, ok, text)
	}
}

// FuzzParseIndex: the text of a build is one statement.
func FuzzParseIndex(f *testing.F) {
	f.Add("create unique index if not exists i on s.t ((a + 1)) where b = 'x'")
	f.Add("drop index if exists s.")
	f.Fuzz(func(t *testing.T, text string) {
		if x, ok := ParseIndex(text); ok && !x.Drop {
			if stmts, ok := Split(x.Concurrently("hidden")); ok {
				require.Len(t, stmts, 1)
			}
		}
	})
}
