package textform

import (
	"bytes"
	"slices"
)

// The output function of xml drops a newline at the start of a value, and the input function keeps it. So a text that begins with a newline is
// stored with one more, and then prints as it did on its origin.

// XMLPathsSQL is the PathsSQL of xml parts.
var XMLPathsSQL = PathsSQL(`typ = 'xml'::regtype`)

// TableXMLSQL selects XMLPathsSQL for the table of a name, which is an SQL expression.
func TableXMLSQL(name string) string {
	return `SELECT (` + TablePartsSQL + `SELECT coalesce(` + XMLPathsSQL + `, '{}')) FROM to_regclass(` + name + `) r (oid)`
}

// MayLoseNewline is false if Restore leaves text as it is, whatever its type. A part that begins with a newline is always quoted.
func MayLoseNewline(text []byte) bool {
	return len(text) > 0 && text[0] == '\n' || bytes.Contains(text, []byte("\"\n"))
}

// Restore returns what PostgreSQL must read in order to print text. paths are those of the value's xml parts.
func Restore(text []byte, paths []Path) []byte {
	if len(paths) == 0 || !MayLoseNewline(text) {
		return text
	}
	var newlines []int
	for _, path := range paths {
		if len(path) == 0 {
			if text[0] == '\n' {
				newlines = append(newlines, 0)
			}
			continue
		}
		for _, part := range Locate(text, path) {
			if len(part.Text) > 0 && part.Text[0] == '\n' {
				newlines = append(newlines, part.At[0])
			}
		}
	}
	slices.Sort(newlines)
	restored, done := make([]byte, 0, len(text)+len(newlines)), 0
	for _, at := range newlines { // no quoting escapes a newline
		restored, done = append(append(restored, text[done:at]...), '\n'), at
	}
	return append(restored, text[done:]...)
}
