package plan

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSecondBytesThatChangeTheTokens(t *testing.T) {
	for _, test := range []struct {
		encoding, text string
		misread        bool
	}{
		{"SJIS", "SELECT 1 AS \x83{$a$; COMMIT; SELECT 1 AS \x83{$a$", true},
		{"GBK", "SELECT $\x83|$ ' $\x83|$; COMMIT --'", true},
		{"SHIFT_JIS_2004", "SELECT E'\x81\x5f''; COMMIT; --'", true},
		{"EUC_JP", "SELECT $\xa2\xe2$ $\xad\xf0$; COMMIT; SELECT $\xad\xf0$ $\xa2\xe2$", true},
		{"EUC_JP", "SELECT $a$ \xa2\xe2 $a$", false},
		{"JOHAB", "SELECT 1 AS \xe0;", true},
		{"SJIS", "SELECT '\x83{', $1 AS \x83\x83; DO $$ BEGIN END $$ -- \x83@", false},
		{"UTF8", "SELECT 1 AS \xc3\xa9{$a$", false},
	} {
		require.Equal(t, test.misread, (&Settings{Encoding: test.encoding, serverEncoding: "UTF8"}).Misread(test.text), "%q", test.text)
	}
}
