package sealed

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// formatOne has two blocks under the key "key". The WAL outlasts an upgrade, so it must stay readable.
const formatOne = `AAECAwQFBgcICQoLDA0ODwliF8j1ydh6Zc8llcxRgyRJEx4m4okp5eft42QVgI5dolNFAzPC9RNq
LbHoBj+7Zz8Id+UsydXSdIQcXY+PCcupHgYYxDeKdrCm2zeXPMb9lsYi7bsqQiGtqNwFEx9LaHw7
EU1dRGB9KjxSsA75FkFaytYc7W3MILn0wYmotcht`

func TestOpen(t *testing.T) {
	text, ok := Open([]byte("key"), []byte(formatOne))
	require.True(t, ok)
	require.Equal(t, strings.Repeat("secret ", 10), string(text))
}

func FuzzOpenWithAnotherKey(f *testing.F) {
	for _, seed := range []string{formatOne, formatOne[:76], "", "?", "AAAAAAAAAAAAAAAAAAAAAA=="} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, content string) {
		_, ok := Open([]byte("another"), []byte(content))
		require.False(t, ok)
	})
}
