package terminal_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"mtm/internal/text/terminal"
)

const hostile = "Größe \"表\"\x1b[2J\r\n\t\x7f\u009b\u202e\U000e0001"

func TestAValueStaysInItsLine(t *testing.T) {
	var out strings.Builder
	_, err := fmt.Fprintf(terminal.Lines(&out), "row %s\n", hostile+"\xff\n")
	require.NoError(t, err)
	require.Equal(t, `row Größe "表"\x1b[2J\r\n\t\x7f\u009b\u202e\U000e0001\xff\n`+"\n", out.String())
}

func TestFurtherLinesOfAnErrorAreMarked(t *testing.T) {
	var out strings.Builder
	terminal.PrintError(&out, "mtmctl", errors.New("table a\nmtmctl: b\a"))
	require.Equal(t, "mtmctl: table a\n  | mtmctl: b\\a\n", out.String())
}

func FuzzJSONIsPrintableAndLossless(f *testing.F) {
	f.Add(hostile)
	f.Fuzz(func(t *testing.T, text string) {
		var out strings.Builder
		require.NoError(t, terminal.PrintJSON(terminal.Lines(&out), text))
		require.False(t, strings.ContainsFunc(strings.TrimSuffix(out.String(), "\n"), func(r rune) bool { return !unicode.IsPrint(r) }))
		var back string
		require.NoError(t, json.Unmarshal([]byte(out.String()), &back))
		if utf8.ValidString(text) {
			require.Equal(t, text, back)
		}
	})
}
