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

// Decoding prints an enum or a regclass value by the name that it had when its row was written. If another transaction has renamed or dropped
// the object since, the other nodes would find no object, or the wrong one. sql/schema/names.sql logs the names that DDL removes.

// The OIDs of the OID alias types and their arrays.
var (
	roleAliases   = []uint32{1033, 1034, 4096, 4097} // regrole and aclitem
	objectAliases = []uint32{24, 1008, 2202, 2203, 2204, 2205, 2206, 2207, 2208, 2209, 2210, 2211, 3734, 3735, 3769, 3770, 4089, 4090, 4191, 4192}
)

// rowValue matches the start of a composite value in text form, also inside an array or a range.
var rowValue = regexp.MustCompile(`(^|[{\[,])[\s"\\]*\(`)

const (
	firstUserOID = 16384
	maxName      = 63    // the length in bytes at which PostgreSQL truncates a name
	noWord       = "?"   // stands in a wordSet for a name that has no ASCII letter, digit or underscore
	maxNameWords = 20000 // the limit of a wordSet; a full set is assumed to contain any name
)

// namingColumns describes the columns of a table whose values may contain names of objects, roles or enum labels.
type namingColumns struct {
	aliases []int    // the indexes of the columns whose type is in objectAliases
	types   []uint32 // the types of the other such columns: user-defined types and roleAliases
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

// writtenNames sums up the names that a transaction may have used in its values and DDL, and that concurrent DDL could invalidate.
type writtenNames struct {
	words   wordSet // the words of its values of objectAliases, and of the constants in its DDL
	named   wordSet // the words of the identifiers in its DDL
	schemas wordSet // the words of those identifiers, and of the schemas in which they were looked up
	uses    wordSet // the OIDs of what the objects of its DDL depend on
	types   []uint32
	labels  bool // the transaction's DDL has a constant, which may be a label of any enum
	rows    bool // the transaction's DDL has a constant that may be a value of any row type
	derives bool // the transaction may have written generated columns, which decoding leaves out
}

// add records the types and names that an insert, update or delete has written to the given columns.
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

// addDDL records the identifiers and constants of a DDL statement. message is a ddl.Message in JSON.
func (w *writtenNames) addDDL(message []byte) {
	var d ddl.Message
	if json.Unmarshal(message, &d) != nil {
		return // no node can run a malformed statement message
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

// addComputed records the types of the values that a DDL statement has computed, from a message with payload.PrefixRows or PrefixMissing.
func (w *writtenNames) addComputed(message []byte) {
	var m struct {
		Head struct{ Columns, Generated []struct{ Type uint32 } }
		Type uint32
	}
	if json.Unmarshal(message, &m) != nil {
		return // no node can store the values of a malformed message
	}
	for _, c := range slices.Concat(m.Head.Columns, m.Head.Generated) {
		w.addType(c.Type)
	}
	w.addType(m.Type)
}

// addReport records the objects on which a DDL statement's results depend, from a message with payload.PrefixReport.
func (w *writtenNames) addReport(message []byte) {
	var report struct{ Uses string }
	if json.Unmarshal(message, &report) == nil {
		w.uses.add([]byte(report.Uses))
	}
}

// mayResolve reports whether the transaction's DDL may have looked up the name that consists of words, in schema. If schema is empty, the name
// may be that of a schema, which search_path can supply without the DDL naming it.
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

// wordSet holds the lower-case words of some texts, split as the SQL function mtm.words splits them. It is nil until a text is added.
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

// mayName reports whether the texts in s may contain the name that consists of words. If known is false, any text may contain the name.
func (s wordSet) mayName(words string, known bool) bool {
	lacks := func(word string) bool { return !s[word] }
	return s != nil && (!known || len(s) >= maxNameWords || !slices.ContainsFunc(strings.Fields(cmp.Or(words, noWord)), lacks))
}
