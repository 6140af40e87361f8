package statement

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnalysis(t *testing.T) {
	for text, want := range map[string]*Analysis{
		"analyze":           {},
		"ANALYSE VERBOSE a": {Tables: []string{"a"}},
		`analyze s."x,y" (a, b) /* c */ , only c;`: {Tables: []string{`s."x,y" (a, b)`, "only c"}},
		"vacuum full freeze analyze t":             {Tables: []string{"t"}},
		"VACUUM (SKIP_DATABASE_STATS, ANALYZE) t":  {Tables: []string{"t"}},
		"vacuum (analyze 'on', skip_locked)":       {SkipLocked: true},
		"analyze (skip_locked false) t":            {Tables: []string{"t"}},
		"analyze (":                                {},
		"vacuum (analyze OFF) t":                   nil,
		"vacuum (only_database_stats)":             nil,
		`vacuum "analyze"`:                         nil,
		"explain analyze select 1":                 nil,
		"cluster t":                                nil,
	} {
		stmts, ok := Split(text)
		require.True(t, ok, text)
		require.Equal(t, want, stmts[0].Analysis, text)
	}
}
