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

// These are the OIDs of the types whose values print as the name of a role or of another object, such as regrole and regclass, and of their arrays.
var (
	roleAliases   = []uint32{1033, 1034, 4096, 4097} // regrole and aclitem
	objectAliases = []uint32{24, 1008, 2202, 2203, 2204, 2205, 2206, 2207, 2208, 2209, 2210, 2211, 3734, 3735, 3769, 3770, 4089, 4090, 4191, 4192}
)

// rowValue matches the start of a composite value in text form, also inside an array or a range.
var rowValue = regexp.MustCompile(`(^|[{\[,])[\s"\\]*\(`)

const (
	firstUserOID = 16384
	maxName      = 63 // the length in bytes at which PostgreSQL truncates a name
	// noWord is the placeholder that a set of words holds for an SQL name which has no ASCII letter, digit or underscore, and so splits into no
	// words.
	noWord = "?"
	// maxNameWords bounds the words that are collected from a transaction's values and DDL, for comparison with the names of concurrently dropped or
	// renamed objects. A full set is assumed to contain any name.
	maxNameWords = 20000
)

// namingColumns describes the columns of a table whose values may contain names of objects, roles or enum labels.
type namingColumns struct {
	// aliases has the indexes of the columns of regclass, regtype and similar types, whose values are replicated as the names of objects.
	aliases []int
	// types has the type OIDs of the columns whose values may contain enum labels or other names: user-defined types, regrole and aclitem.
	types []uint32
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
	// words has the words in the transaction's values of regclass and similar types, and in the constants of its DDL. Any of them may name an object.
	words wordSet
	// named has the words of the identifiers in the transaction's DDL statements, which may name objects that another transaction renames or drops.
	named wordSet
	// schemas has the words that may name a schema which the transaction's DDL has used: those of its identifiers, its search_path and its role.
	schemas wordSet
	// uses has the OIDs of the objects on which the results of the transaction's DDL depend, to detect that another transaction has dropped one.
	uses    wordSet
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

// mayResolve reports whether the transaction's DDL may have referred to an object that another transaction has dropped or renamed. words is the
// object's former name, split into words, and known is false if that name is unknown. If schema is empty, the object may itself be a schema, which
// search_path can supply without the DDL naming it.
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

// wordSet holds the lower-case words in a transaction's values or DDL, for a conservative test of whether they mention an object's name. Texts are
// split as the SQL function mtm.words splits them. The set is nil until a text is added.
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

// mayName reports whether the texts whose words are in s may mention an object's name. words is that name, as blank-separated words. If known is
// false, the name is unknown, and any text may mention it.
func (s wordSet) mayName(words string, known bool) bool {
	lacks := func(word string) bool { return !s[word] }
	return s != nil && (!known || len(s) >= maxNameWords || !slices.ContainsFunc(strings.Fields(cmp.Or(words, noWord)), lacks))
}
