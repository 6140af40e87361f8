package payload

import (
	"bytes"
	"slices"
	"unicode/utf8"

	"mtm/logrep/pgoutput"
)

// The texts of a payload are UTF-8, except in a database in SQL_ASCII. Releases up to 0.6.0 cannot store other bytes: PostgreSQL refuses
// them in rows and names, but they would replace them in the JSON of a logical message. So such a message has a kind that they refuse.

// kindBytes replaces the kind 'M' of a logical message whose text is not UTF-8. Readers return it as 'M'.
const kindBytes = 'm'

// RequireUTF8 makes Frame return refusal for a message with other text. nil allows any.
func (w *Writer) RequireUTF8(refusal error) { w.notUTF8 = refusal }

// kindFor returns the kind under which a message is written, or the refusal of RequireUTF8.
func (w *Writer) kindFor(kind byte, body []byte) (byte, error) {
	if kind != 'M' && w.notUTF8 == nil || isUTF8(kind, body) {
		return kind, nil
	}
	if kind == 'M' {
		kind = kindBytes
	}
	return kind, w.notUTF8
}

// isUTF8 reports whether all texts of a message are UTF-8. The data of large objects, and the content of a client's message, are no text.
func isUTF8(kind byte, body []byte) bool {
	if (Frame{Kind: kind}).IsLarge() {
		return kind == KindPages || utf8.Valid(body)
	}
	var parser pgoutput.Parser
	var values pgoutput.Tuple
	switch m, _ := parser.Parse(kind, body); m := m.(type) {
	case *pgoutput.Logical:
		if m.Prefix == PrefixClient {
			m.Content, _, _ = bytes.Cut(m.Content, []byte{0})
		}
		return utf8.Valid(m.Content)
	case pgoutput.Relation:
		return utf8.ValidString(m.Schema+"."+m.Name) && !slices.ContainsFunc(m.Columns, func(c pgoutput.Column) bool { return !utf8.ValidString(c.Name) })
	case *pgoutput.Insert:
		values = m.New
	case *pgoutput.Update:
		values = slices.Concat(m.Old, m.New)
	case *pgoutput.Delete:
		values = m.Old
	}
	return !slices.ContainsFunc(values, func(v pgoutput.Value) bool { return v.Kind == pgoutput.Text && !utf8.Valid(v.Data) })
}
