package definitions

import (
	_ "embed"
	"strings"
)

//go:embed privileges.sql
var privilegesSQL string

// PrivilegesSQL returns a query of the ACLs that are no part of another definition. It has the objects whose ACL was ever changed, and all others if
// the SQL condition unchanged holds.
func PrivilegesSQL(unchanged string) string {
	return strings.Replace(privilegesSQL, ":unchanged", unchanged, 1)
}
