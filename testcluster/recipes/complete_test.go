package recipes

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEverySectionWithCommandsHasATest(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("*_test.go")
	require.NoError(t, err)
	var source strings.Builder
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		source.Write(text)
	}
	for heading := range sections(t) {
		if !strings.Contains(source.String(), strconv.Quote(heading)+")") {
			t.Errorf("no test opens the recipe %q", heading)
		}
	}
}
