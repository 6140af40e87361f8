package sqltoken

import "strings"

// Fold is the name that PostgreSQL makes of one without quotes. It folds ASCII only.
func Fold(name string) string {
	if !strings.ContainsFunc(name, func(r rune) bool { return r >= 'A' && r <= 'Z' }) {
		return name
	}
	folded := []byte(name) // not by runes: in SQL_ASCII a name has any bytes
	for i, b := range folded {
		if b >= 'A' && b <= 'Z' {
			folded[i] = b + 'a' - 'A'
		}
	}
	return string(folded)
}
