package textform

import (
	"bytes"
	"slices"
)

// The output function of xml drops a newline at the start of a value, and the input function keeps it. So a text that begins with a newline is
// stored with one more, and then prints as it did on its origin. An exact text (sql/schema/exact.sql) may instead begin with a mark.

// mark precedes an xml text that is to be stored as it is. It needs no quoting. It is a declaration, so that 0.7.0, which keeps it, prints the same.
const mark = "<?xml   version = '1.0'   ?>"

// XMLPathsSQL is the PathsSQL of xml parts.
var XMLPathsSQL = PathsSQL(`typ = 'xml'::regtype`)

// TableXMLSQL selects XMLPathsSQL for the table of a name, which is an SQL expression.
func TableXMLSQL(name string) string {
	return `SELECT (` + TablePartsSQL + `SELECT coalesce(` + XMLPathsSQL + `, '{}')) FROM to_regclass(` + name + `) r (oid)`
}

// MayLoseNewline is false if Restore leaves text as it is, whatever its type. A part that begins with a newline is always quoted.
func MayLoseNewline(text []byte) bool {
	return len(text) > 0 && text[0] == '\n' || bytes.Contains(text, []byte("\"\n")) || bytes.Contains(text, []byte(mark))
}

// Restore returns what PostgreSQL must read in order to store the value of a printed or exact text. paths are those of the value's xml parts.
func Restore(text []byte, paths []Path) []byte {
	if len(paths) == 0 || !MayLoseNewline(text) {
		return text
	}
	var starts []int
	for _, path := range paths {
		if len(path) == 0 {
			starts = append(starts, 0)
			continue
		}
		for _, part := range Locate(text, path) {
			if len(part.Text) > 0 {
				starts = append(starts, part.At[0])
			}
		}
	}
	slices.Sort(starts)
	restored, done := make([]byte, 0, len(text)+len(starts)), 0
	for _, at := range starts { // no quoting escapes a newline
		restored, done = append(restored, text[done:at]...), at
		if text[at] == '\n' {
			restored = append(restored, '\n')
		} else if bytes.HasPrefix(text[at:], []byte(mark)) {
			done += len(mark)
		}
	}
	return append(restored, text[done:]...)
}
