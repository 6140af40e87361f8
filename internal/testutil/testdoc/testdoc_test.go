package testdoc

import (
	"testing"

	"github.com/stretchr/testify/require"
)

const emptyRegion = "<!-- generated: a -->\n<!-- end generated -->\n"

func TestFillKeepsTheProseAndIsStable(t *testing.T) {
	regions := Regions{"a": Table([]string{"x", "y"}, [][]string{{Code("$1", "b"), "c|d"}})}
	const want = "before\n<!-- generated: a -->\n\n| x | y |\n|---|---|\n| `$1`, `b` | c\\|d |\n\n<!-- end generated -->\nafter\n"
	for _, page := range []string{"before\n" + emptyRegion + "after\n", want} {
		got, err := fill(page, regions)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
}

func TestFillRefusesWrongMarkers(t *testing.T) {
	for page, want := range map[string]string{
		"":                                      "a region is missing",
		emptyRegion + emptyRegion:               "twice",
		"<!-- generated: a -->\n" + emptyRegion: "needs a line",
		"<!-- generated: b -->\n" + end:         "declares nothing",
	} {
		_, err := fill(page, Regions{"a": "text"})
		require.ErrorContains(t, err, want)
	}
}
