package sqltoken_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/pg/sqltoken"
)

func TestStringsThatGoOnBehindAComment(t *testing.T) {
	for text, want := range map[string]bool{
		"SELECT E'a' --\n'\\''; COMMIT; --'":         false,
		"SELECT e'a' --\n'b' --\n'\\''; COMMIT; --'": false,
		"SELECT E'a'\n'\\''":                         true,
		"SELECT E'\\n' --\n'b', '\\', 'a' --\n'\\'":  true,
	} {
		_, ok := sqltoken.Scan(text)
		require.Equal(t, want, ok, text)
	}
}
