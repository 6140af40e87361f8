package mtm

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBackoffDoublesUpToTheLimit(t *testing.T) {
	for n, want := range map[int]int64{-1: 50, 0: 50, 1: 50, 2: 100, 6: 1600, 7: 2000, 64: 2000, 1000: 2000} {
		require.Equal(t, want, Backoff[int64](50, 2000, n), "failure %d", n)
	}
}

func TestQuoteLiteralEscapesQuotesAndBackslashes(t *testing.T) {
	for text, want := range map[string]string{"": "''", "it's": "'it''s'", `a\'b`: ` E'a\\''b'`} {
		require.Equal(t, want, QuoteLiteral(text))
	}
}
