package ddl

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnnouncedTextHasNoPasswordOfARole(t *testing.T) {
	for _, c := range []struct {
		sql, text string
		secret    secret
	}{
		{"CREATE ROLE a PASSWORD 'x'LOGIN", "CREATE ROLE a PASSWORD NULL LOGIN", cutOut},
		{"alter user a with encrypted password $$x$$", "alter user a with PASSWORD NULL ", cutOut},
		{"CREATE GROUP password PASSWORD 'x'\n'y'", "CREATE GROUP password PASSWORD NULL ", cutOut},
		{"CREATE USER encrypted PASSWORD 'x'", "CREATE USER encrypted PASSWORD NULL ", cutOut},
		{"CREATE USER mapping PASSWORD e'x'", "CREATE USER mapping PASSWORD NULL ", cutOut},
		{"CREATE ROLE a IN ROLE encrypted PASSWORD 'x'", "", uncut},
		{"CREATE ROLE a ADMIN password PASSWORD 'x'", "", uncut},
		{`ALTER ROLE a PASSWORD 'x\' LOGIN --'`, "", uncut},
		{"ALTER ROLE a PASSWORD U&'x' UESCAPE '!'", "", uncut},
		{`ALTER ROLE a PASSWORD "x"`, "", uncut},
		{"ALTER ROLE a SET app.password = 'x'", "ALTER ROLE a SET app.password = 'x'", noSecret},
		{"CREATE VIEW v AS SELECT password 'x'", "CREATE VIEW v AS SELECT password 'x'", noSecret},
		{"ALTER USER MAPPING FOR a SERVER s OPTIONS (password 'x')", "ALTER USER MAPPING FOR a SERVER s OPTIONS (password 'x')", ofMapping},
	} {
		text, secret := withoutPassword(c.sql)
		require.Equal(t, c.text, text)
		require.Equal(t, c.secret, secret, c.sql)
	}
}

func FuzzWithoutPassword(f *testing.F) {
	f.Add("a LOGIN ENCRYPTED")
	f.Fuzz(func(t *testing.T, options string) {
		if strings.ContainsAny(options, `'"$-/.`) || strings.Contains(strings.ToLower(options), "xyzzy") {
			withoutPassword(options)
			return
		}
		if text, secret := withoutPassword("CREATE ROLE a " + options + " PASSWORD 'xyzzy'"); secret != noSecret {
			require.NotContains(t, text, "xyzzy")
		}
	})
}
