package sqltoken

import "strings"

// Fold is the name that PostgreSQL makes of one without quotes. It folds ASCII only.
func Fold(name string) string {
	return strings.Map(func(r rune) rune {
		if r >= 'A' && r <= 'Z' {
			return r + 'a' - 'A'
		}
		return r
	}, name)
}
