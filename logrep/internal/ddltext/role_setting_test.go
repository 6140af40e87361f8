package ddltext

import (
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
