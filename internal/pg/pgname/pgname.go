// Package pgname reads names, and lists of them, as PostgreSQL does. It needs no lexer: package sqltoken finds the names in SQL.
package pgname

import (
	"strings"
	"unicode/utf8"
)

// MaxBytes is the length at which PostgreSQL cuts a name.
const MaxBytes = 63

// Fold is the name that PostgreSQL makes of a word without quotes. It folds ASCII only, as for keywords and the names of settings. A database
// with a single-byte encoding folds other letters too, by its locale.
func Fold(word string) string {
	first := strings.IndexFunc(word, func(r rune) bool { return r >= 'A' && r <= 'Z' })
	if first < 0 {
		return word
	}
	folded := []byte(word) // not by runes: in SQL_ASCII a name has any bytes
	for i := first; i < len(folded); i++ {
		folded[i] = lower(folded[i])
	}
	return string(folded)
}

// SameFolded reports whether two words are equal after Fold.
func SameFolded(a, b string) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range len(a) {
		if lower(a[i]) != lower(b[i]) {
			return false
		}
	}
	return true
}

func lower(b byte) byte {
	if b >= 'A' && b <= 'Z' {
		return b + 'a' - 'A'
	}
	return b
}

// Unquote returns what stands between the double quotes of word. A word without them is returned as it is.
func Unquote(word string) (text string, quoted bool) {
	if len(word) < 2 || word[0] != '"' || word[len(word)-1] != '"' {
		return word, false
	}
	return strings.ReplaceAll(word[1:len(word)-1], `""`, `"`), true
}

// Read is the name that word spells, with or without double quotes. It does not cut it, since the place depends on the database's encoding.
func Read(word string) string {
	if name, quoted := Unquote(word); quoted {
		return name
	}
	return Fold(word)
}

// Clip cuts a name as a database in UTF8 does, between two characters.
func Clip(name string) string {
	if len(name) <= MaxBytes {
		return name
	}
	end := MaxBytes
	for end > 0 && !utf8.RuneStart(name[end]) {
		end--
	}
	return name[:end]
}

const blanks = " \t\n\r\f\v"

// Items splits a setting that is a list, such as search_path, into its items as they are written.
func Items(list string) (items []string) {
	for rest := list; rest != ""; {
		rest = strings.TrimLeft(rest, blanks)
		n := 0
		for n < len(rest) && rest[n] == '"' { // a doubled quote ends one stretch and begins the next
			_, behind, _ := strings.Cut(rest[n+1:], `"`)
			n = len(rest) - len(behind)
		}
		tail, behind, _ := strings.Cut(rest[n:], ",")
		if item := rest[:n] + strings.TrimRight(tail, blanks); item != "" {
			items = append(items, item)
		}
		rest = behind
	}
	return items
}

// Names reads a setting that is a list of names, such as search_path.
func Names(list string) []string {
	names := Items(list)
	for i, item := range names {
		names[i] = Read(item)
	}
	return names
}

// Files reads a setting that is a list of files or directories, such as shared_preload_libraries. Those are not folded.
func Files(list string) []string {
	files := Items(list)
	for i, item := range files {
		files[i], _ = Unquote(item)
	}
	return files
}

// ItemSQL is Items for SQL: a constant for regexp_matches, whose group is an item, or empty.
const ItemSQL = `E'\\s*("(?:[^"]|"")*"|[^,\\s]*)\\s*(?:,|$)'`
