package mtm

import "strings"

// QuoteLiteral returns s as an SQL string literal that is valid whether standard_conforming_strings is on or off.
func QuoteLiteral(s string) string {
	quoted := "'" + strings.ReplaceAll(s, "'", "''") + "'"
	if strings.Contains(s, `\`) {
		return " E" + strings.ReplaceAll(quoted, `\`, `\\`)
	}
	return quoted
}
