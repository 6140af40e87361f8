package capture

import (
	"bytes"
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"mtm/logrep/internal/ddl"
	"mtm/logrep/pgoutput"
)

// Decoding spells an enum or a regclass by the name that it had when its row was written. If another transaction has taken that name away
// since, the other nodes would find no object, or the wrong one. sql/schema/names.sql logs such names.

// The OIDs of the OID alias types and their arrays.
var (
	roleAliases   = []uint32{1033, 1034, 4096, 4097} // and aclitem
	objectAliases = []uint32{24, 1008, 2202, 2203, 2204, 2205, 2206, 2207, 2208, 2209, 2210, 2211, 3734, 3735, 3769, 3770, 4089, 4090, 4191, 4192}
)

// rowValue matches the start of a row, also in an array or a range.
var rowValue = regexp.MustCompile(`(^|[{\[,])[\s"\\]*\(`)

const (
	firstUserOID = 16384
	maxName      = 63    // bytes, at which PostgreSQL cuts a name
	noWord       = "?"   // stands for a name without any
	maxNameWords = 20000 // of one transaction; one with more may have any
)

// namingColumns are those of a table whose values may have names in them.
type namingColumns struct {
	aliases []int    // the places of those with one of objectAliases
	types   []uint32 // of the others
}

func namingColumnsOf(m pgoutput.Relation) (n namingColumns) {
	for i, c := range m.Columns {
		if slices.Contains(objectAliases, c.Type) {
			n.aliases = append(n.aliases, i)
		} else if c.Type >= firstUserOID || slices.Contains(roleAliases, c.Type) {
			n.types = append(n.types, c.Type)
		}
	}
	return n
}

// writtenNames is what a transaction has in such columns.
type writtenNames struct {
	words   wordSet // of its values of objectAliases, and of the constants in its DDL
	named   wordSet // of the names in its DDL
	schemas wordSet // of those, and of the schemas in which they were looked for
	uses    wordSet // the OIDs of what the objects of its DDL depend on
	types   []uint32
	labels  bool // its DDL has a constant, which may be of any enum
	rows    bool // … or of any row type
	derives bool // it may have generated values, whose columns decoding leaves out
}

// add takes a row change.
func (w *writtenNames) add(p *pgoutput.Parser, columns namingColumns, kind byte, body []byte) error {
	for _, oid := range columns.types {
		w.addType(oid)
	}
	if columns.aliases == nil {
		return nil
	}
	m, err := p.Parse(kind, body)
	switch m := m.(type) {
	case *pgoutput.Insert:
		w.addWords(columns.aliases, m.New)
	case *pgoutput.Update:
		w.addWords(columns.aliases, m.Old)
		w.addWords(columns.aliases, m.New)
	case *pgoutput.Delete:
		w.addWords(columns.aliases, m.Old)
	}
	return err
}

// addDDL takes a statement.
func (w *writtenNames) addDDL(message []byte) {
	var d ddl.Message
	if json.Unmarshal(message, &d) != nil {
		return // no node will run it
	}
	text := ddl.ScanText(d.Text, d.Escapes())
	for _, name := range text.Names() {
		w.named.add([]byte(name))
		w.schemas.add([]byte(name))
	}
	w.schemas.add([]byte("pg_catalog " + d.SearchPath + " " + cmp.Or(d.Role, d.SessionUser)))
	for _, constant := range text.Constants() {
		w.labels, w.rows = true, w.rows || rowValue.MatchString(constant)
		w.words.add([]byte(constant))
	}
}

// addComputed takes the values that a statement has computed: a message of payload.PrefixRows or PrefixMissing.
func (w *writtenNames) addComputed(message []byte) {
	var m struct {
		Head struct{ Columns, Generated []struct{ Type uint32 } }
		Type uint32
	}
	if json.Unmarshal(message, &m) != nil {
		return // no node will store them
	}
	for _, c := range slices.Concat(m.Head.Columns, m.Head.Generated) {
		w.addType(c.Type)
	}
	w.addType(m.Type)
}

// addReport takes a message of payload.PrefixReport.
func (w *writtenNames) addReport(message []byte) {
	var report struct{ Uses string }
	if json.Unmarshal(message, &report) == nil {
		w.uses.add([]byte(report.Uses))
	}
}

// mayResolve reports whether its DDL may have looked up a name. One without a schema may be a schema's own, which search_path supplies.
func (w *writtenNames) mayResolve(words string, known bool, schema string) bool {
	if schema == "" {
		return w.named != nil && w.schemas.mayName(words, known)
	}
	return w.named.mayName(words, known) && w.schemas.mayName(schema, true)
}

func (w *writtenNames) addType(oid uint32) {
	if at, found := slices.BinarySearch(w.types, oid); !found {
		w.types = slices.Insert(w.types, at, oid)
	}
}

func (w *writtenNames) addWords(places []int, row pgoutput.Tuple) {
	for _, i := range places {
		if i < len(row) && row[i].Kind == pgoutput.Text {
			w.words.add(row[i].Data)
		}
	}
}

// wordSet has the words of some texts, as mtm.words gives them; nil: there was no text.
type wordSet map[string]bool

func (s *wordSet) add(text []byte) {
	separates := func(r rune) bool {
		return r != '_' && (r < '0' || r > '9') && (r < 'a' || r > 'z') && (r < 'A' || r > 'Z')
	}
	if *s == nil {
		*s = wordSet{}
	}
	if bytes.ContainsFunc(text, func(r rune) bool { return r != '.' && separates(r) }) {
		(*s)[noWord] = true
	}
	for word := range bytes.FieldsFuncSeq(text, separates) {
		if len(*s) < maxNameWords {
			(*s)[strings.ToLower(string(word[:min(len(word), maxName)]))] = true
		}
	}
}

// mayName reports whether a text may have the name that consists of these words, or any name if that is not known.
func (s wordSet) mayName(words string, known bool) bool {
	lacks := func(word string) bool { return !s[word] }
	return s != nil && (!known || len(s) >= maxNameWords || !slices.ContainsFunc(strings.Fields(cmp.Or(words, noWord)), lacks))
}
