package ddltext

import (
	"cmp"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyStatementsWithoutCodeLeaveTheRunner(t *testing.T) {
	for text, want := range map[string]bool{
		"ALTER ROLE a SET role = b;":                                       true,
		"alter user a in database d set session authorization a":           true,
		"ALTER ROLE a RESET ALL":                                           true,
		"ALTER PROCEDURE p(int) STABLE SET ROLE b":                         true,
		"ALTER ROLE a SET work_mem = 64":                                   false,
		"ALTER ROLE a SET role.x = 1":                                      false,
		"ALTER ROLE a SET role = b; SELECT f()":                            false,
		`ALTER ROLE a SET role = '\'; SELECT f() --'`:                      false,
		"ALTER USER MAPPING FOR a SERVER s OPTIONS (SET role 'b')":         false,
		"ALTER TABLE t ALTER set TYPE int USING f(), ALTER x SET role":     false,
		"CREATE FUNCTION f(a d[] = '{1}') RETURNS int SET role b RETURN 1": false,
		"": false,
	} {
		require.Equal(t, want, (&Message{Text: text}).AltersRoleSetting(), text)
	}
}

func TestRoleClauseEditLeavesBodiesAlone(t *testing.T) {
	_, needed := ScanText("CREATE PROCEDURE p() BEGIN ATOMIC UPDATE t SET role = 1; END", false).RoleClauseEdit()
	require.False(t, needed)
}

func TestLibraryClausesAreLeftOut(t *testing.T) {
	const out = " RESET application_name "
	for text, want := range map[string]string{
		`CREATE FUNCTION f() RETURNS int SET a.b = -1 SET "a.c" TO 'x', y STABLE RETURN 1`: "CREATE FUNCTION f() RETURNS int " + out + " " + out + " STABLE RETURN 1",
		"ALTER PROCEDURE p SET a.b.c FROM CURRENT RESET a.b SET work_mem = 64":             "ALTER PROCEDURE p " + out + " " + out + " SET work_mem = 64",
		"CREATE PROCEDURE set.p() BEGIN ATOMIC UPDATE t SET a.b = 1; END":                  "",
		`ALTER FUNCTION f SET SCHEMA "a.b"`:                                                "",
		"ALTER TABLE t SET (toast.autovacuum_enabled = off)":                               "",
		"ALTER FUNCTION f SET a.b =":                                                       "",
	} {
		s := ScanText(text, false)
		require.Equal(t, cmp.Or(want, text), s.Edited(s.LibraryClauseEdits()))
	}
}

func TestOnlyALibrarySettingOfARoleIsLifted(t *testing.T) {
	for text, want := range map[string]string{
		"ALTER ROLE CURRENT_USER SET a.b = 1;":            `ALTER ROLE "r" SET a.b = 1;`,
		"ALTER USER SESSION_USER IN DATABASE d RESET a.b": `ALTER USER "u" IN DATABASE d RESET a.b`,
		"ALTER ROLE x SET work_mem = 64":                  "",
		"ALTER ROLE x SET a.b = 1; SELECT f()":            "",
		`ALTER ROLE x SET a.b = '\'; SELECT f() --'`:      "",
		"ALTER FUNCTION f SET a.b = 1":                    "",
	} {
		d := Message{Text: text, Role: "r", SessionUser: "u", NamedSettings: map[string]string{"a.b": "1", "c.d": "2"}}
		require.Equal(t, want != "", d.LiftLibrarySetting(ScanText(text, false)), text)
		if want != "" {
			require.Equal(t, Message{Text: want, NamedSettings: map[string]string{"a.b": "1"}}, d)
		}
	}
}
