package overview_test

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheManualHasEveryWarningCode(t *testing.T) {
	page, err := os.ReadFile("../../../docs/warnings.md")
	require.NoError(t, err)
	files, err := filepath.Glob("*.go")
	require.NoError(t, err)
	declaration, codes := regexp.MustCompile(`(?m)^[^/\n]*\bCode = "(\w+)"`), 0
	for _, file := range files {
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		for _, match := range declaration.FindAllSubmatch(source, -1) {
			codes++
			require.True(t, regexp.MustCompile("(?m)^\\| `"+string(match[1])+"` \\|").Match(page), "docs/warnings.md has no row for %s", match[1])
		}
	}
	require.Greater(t, codes, 40)
}
