package copytext_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/compare/copytext"
)

func FuzzAValueSurvives(f *testing.F) {
	for _, value := range []string{"", "plain", copytext.Null, "a\tb\r\n\\n\\", "\b\f\v\xff"} {
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		text := copytext.Append(nil, []byte(value))
		require.NotRegexp(t, "[\t\r\n]", string(text))
		require.NotEqual(t, copytext.Null, string(text))
		require.Equal(t, value, string(copytext.Unescape(text)))
	})
}
