package schema

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyThePasswordsOfRolesAreCutFromAText(t *testing.T) {
	conn := newNode(t, 1)
	const atomic = "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1; RETURN 2; END; "
	for sent, want := range map[string]string{
		"CREATE ROLE a PASSWORD 'x;''y' LOGIN; CREATE SCHEMA a":                      "CREATE ROLE a PASSWORD ''; CREATE SCHEMA a",
		`DROP TABLE t; alter user a encrypted password /* ; */ E'\';'`:               "DROP TABLE t; alter user a encrypted password ''",
		"CREATE GROUP a PASSWORD $q$;$q$; ALTER ROLE a PASSWORD -- ;\n'x'\n'y'; END": "CREATE GROUP a PASSWORD ''; ALTER ROLE a PASSWORD ''; END",
		atomic + "CREATE USER \"é\" PASSWORD U&'x' UESCAPE '!';":                     atomic + "CREATE USER \"é\" PASSWORD '';",

		"CREATE FUNCTION f() RETURNS void LANGUAGE sql AS $$ SELECT 1; CREATE ROLE a PASSWORD 'x'; $$;":   "",
		"CREATE USER MAPPING FOR a SERVER s OPTIONS (password 'x'); CREATE VIEW v AS SELECT password 'x'": "",
		"CREATE ROLE a -- PASSWORD 'x'\n; /* /* */ ; CREATE ROLE b PASSWORD 'x' */ CREATE SCHEMA s":       "",
		"CREATE SCHEMA ran; COMMENT ON SCHEMA ran IS 'no password'; CREATE TABLE t (password /**/ text)":  "",
	} {
		if want == "" {
			want = sent
		}
		var got string
		require.NoError(t, conn.QueryRow(t.Context(), "SELECT mtm.without_passwords($1)", sent).Scan(&got))
		require.Equal(t, want, got)
	}
	require.Empty(t, query(t, conn, "SELECT nspname FROM pg_namespace WHERE nspname = 'ran'"))
}
