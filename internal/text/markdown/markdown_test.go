package markdown_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/text/markdown"
)

func TestPlain(t *testing.T) {
	require.Equal(t, "[peers] (a table): see mtmctl status, which must say 0",
		markdown.Plain("`[peers]` (a [table](a.md#b)): see [`mtmctl status`](#c), which **must** say 0"))
}
