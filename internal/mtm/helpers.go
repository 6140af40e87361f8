package mtm

import "strings"

// Backoff returns the delay after the nth consecutive failure: first for n <= 1, then doubled each time up to limit.
// Both first and limit must be positive.
func Backoff[D ~int64](first, limit D, n int) D {
	doublings := max(n, 1) - 1
	if first > limit>>doublings {
		return limit
	}
	return first << doublings
}

// QuoteLiteral returns s as an SQL string literal that is valid whether standard_conforming_strings is on or off.
func QuoteLiteral(s string) string {
	quoted := "'" + strings.ReplaceAll(s, "'", "''") + "'"
	if strings.Contains(s, `\`) {
		return " E" + strings.ReplaceAll(quoted, `\`, `\\`)
	}
	return quoted
}
