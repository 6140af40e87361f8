package lockwatch

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAShownQueryEndsBeforeAPassword(t *testing.T) {
	for query, shown := range map[string]string{
		"ALTER ROLE a PASSWORD\n'x'\nLOGIN":                    "ALTER ROLE a PASSWORD ...",
		"DO 'BEGIN CREATE USER a password e''x''; END'":        "DO 'BEGIN CREATE USER a password ...",
		"CREATE SUBSCRIPTION s CONNECTION 'host=h password=x'": "CREATE SUBSCRIPTION s CONNECTION 'host=h password ...",
		"SELECT password FROM users FOR UPDATE":                "SELECT password FROM users FOR UPDATE",
	} {
		require.Equal(t, shown, beforePassword(query))
	}
}
