package ddltext

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNamedDatabases(t *testing.T) {
	for _, c := range []struct {
		text   string
		names  []string
		edited string
	}{
		{`GRANT CREATE ON DATABASE Shop , "a ""B" TO r`, []string{"shop", `a "B`}, "GRANT CREATE ON DATABASE x TO r"},
		{"revoke grant option for all on database d from r cascade", []string{"d"}, "revoke grant option for all on database x from r cascade"},
		{"ALTER USER ALL IN DATABASE d SET search_path = a, b", []string{"d"}, "ALTER USER ALL IN DATABASE x SET search_path = a, b"},
		{"SECURITY LABEL FOR p ON DATABASE d IS NULL", []string{"d"}, "SECURITY LABEL FOR p ON DATABASE x IS NULL"},
		{text: "GRANT SELECT ON database TO r"},
		{text: "GRANT SELECT ON database.t TO r"},
		{text: `GRANT CREATE ON DATABASE d, U&"\0061" TO r`},
		{text: "CREATE INDEX ON database (a)"},
		{text: "ALTER ROLE r SET database = 1"},
	} {
		s := ScanText(c.text, false)
		require.Equal(t, c.names, s.NamedDatabases(), c.text)
		if c.names != nil {
			require.Equal(t, c.edited, s.WithDatabases("x"))
		}
	}
}
