package channel

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Any role chooses the text, and parts of it go into a file's name and a line's fields.
func FuzzParseAddress(f *testing.F) {
	const id = "0f8fad5b-d9cb-469f-a165-70867728950e"
	for _, text := range []string{"7 " + id, "over", "", "../7 " + id, "7 " + id + " 0", "7 " + id + "\n"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if at, ok := ParseAddress(1, text); ok {
			require.Equal(t, text, at.number+" "+at.id)
			require.Empty(t, strings.Trim(at.number, "0123456789"))
			require.Len(t, strings.Fields(at.Mailbox().asker()), 2)
		}
	})
}
