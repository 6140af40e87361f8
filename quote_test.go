package mtm

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestQuoteLiteralEscapesQuotesAndBackslashes(t *testing.T) {
	for text, want := range map[string]string{"": "''", "it's": "'it''s'", `a\'b`: ` E'a\\''b'`} {
		require.Equal(t, want, QuoteLiteral(text))
	}
}
