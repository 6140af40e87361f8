package statement

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestRepack(t *testing.T) {
	type result struct {
		kind          Kind
		table, index  string
		analyzesTable *Analysis
	}
	for text, want := range map[string]result{
		"REPACK":                                    {kind: Local},
		"repack (concurrently) t using index":       {kind: Local},
		"repack using index":                        {kind: Local},
		"repack pg_class using index i":             {kind: Local},
		"repack (analyze) t (a, b) using index":     {kind: Local, analyzesTable: &Analysis{Tables: []string{"t (a, b)"}}},
		`repack (verbose) s.t using index "I"`:      {kind: DDL, table: "s.t", index: `"I"`},
		"repack (concurrently off) t using index i": {kind: DDL, table: "t", index: "i"},
		"repack (concurrently) t using index i":     {kind: Refused},
		"repack (analyze) t using index i":          {kind: Refused},
	} {
		stmts, ok := Split(text)
		require.True(t, ok, text)
		assert.Equal(t, want, result{stmts[0].Kind, stmts[0].Target, stmts[0].ClusterIndex, stmts[0].Analysis}, text)
	}
}
