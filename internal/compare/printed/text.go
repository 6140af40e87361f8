// Package printed keeps what PostgreSQL has printed from a user's definition away from a superuser's parser.
//
// To parse such text runs code: the input of a constant checks its domain, and compares the bounds of its range. So it is scanned into a
// [Text], which is no string and cannot be made one. Only [Table.Read] sends a Text to PostgreSQL, to be parsed and run with the rights of
// the role that controls the table (sql/schema/reading.sql).
package printed

import (
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"
)

// Text is SQL that may contain printed definitions. The zero value is empty.
type Text struct {
	sql *string // a pointer, of which package fmt prints only the address
}

// constant is a string that other packages can give only as a literal.
type constant string

// Plain is a Text of mtm's own words and quoted names.
func Plain(sql string) Text { return Text{&sql} }

// ScanText implements [pgtype.TextScanner].
func (t *Text) ScanText(v pgtype.Text) error {
	*t = Plain(v.String)
	return nil
}

func (t Text) reveal() string {
	if t.sql == nil {
		return ""
	}
	return *t.sql
}

// Format puts texts in place of the verbs %s and %[n]s.
func Format(format constant, texts ...Text) Text {
	args := make([]any, len(texts))
	for i, t := range texts {
		args[i] = t.reveal()
	}
	return Plain(fmt.Sprintf(string(format), args...))
}

// Join is [strings.Join].
func Join(texts []Text, separator constant) Text {
	parts := make([]string, len(texts))
	for i, t := range texts {
		parts[i] = t.reveal()
	}
	return Plain(strings.Join(parts, string(separator)))
}
