package capture

import (
	"bytes"
	"cmp"
	"regexp"
	"slices"
	"strings"

	"mtm/internal/pg/pgname"
	"mtm/internal/text/anybytes"
	"mtm/logrep/internal/ddltext"
	"mtm/logrep/pgoutput"
)

// Decoding prints an enum or a regclass value by the name that it had when its row was written. If another transaction has renamed or dropped the
// object since, the other nodes would find no object, or the wrong one. So an event trigger writes the old names to the WAL (sql/schema/names.sql),
// and capture aborts a concurrent transaction that may contain one of them.

// These are the OIDs of the types whose values print as the name of a role or of another object, such as regrole and regclass, and of their arrays.
var (
	roleAliases   = []uint32{1033, 1034, 4096, 4097} // regrole and aclitem
	objectAliases = []uint32{24, 1008, 2202, 2203, 2204, 2205, 2206, 2207, 2208, 2209, 2210, 2211, 3734, 3735, 3769, 3770, 4089, 4090, 4191, 4192, 6490, 6491}
)

// rowValue matches the start of a composite value in text form, also inside an array or a range.
var rowValue = regexp.MustCompile(`(^|[{\[,])[\s"\\]*\(`)

const (
	firstUserOID = 16384
	// noWord is the placeholder word for a name that has no ASCII letter, digit or underscore. A transaction is aborted if its text has all words of
	// a concurrently dropped or renamed object's name. Any text with other characters gets this word too, and so matches such a name.
	noWord = "?"
	// maxNameWords bounds the words that are collected from a transaction's values and DDL, for comparison with the names of concurrently dropped or
	// renamed objects. A full set is assumed to contain any name.
	maxNameWords = 20000
)

// namingColumns describes the columns of a table whose values may contain names of objects, roles or enum labels.
type namingColumns struct {
	// aliases has the indexes of the columns of regclass, regtype and similar types, whose values are replicated as the names of objects.
	aliases []int
	// types has the OIDs of the column types whose values may contain enum labels or other names: user-defined types, regrole and aclitem. A
	// concurrent rename of such a name aborts a transaction that writes the table.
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

// writtenNames sums up the object names that a transaction may contain: in its DDL, and in column values that are replicated as names, such as
// regclass values and enum labels. If concurrent DDL renames or drops one of the objects, the transaction is aborted.
type writtenNames struct {
	// words has the words in the transaction's values of regclass and similar types, and in the constants of its DDL. Any of them may name an object.
	words wordSet
	// named has the words of the identifiers in the transaction's DDL statements, which may name objects that another transaction renames or drops.
	named wordSet
	// schemas has the lower-case words that may name a schema which the transaction's DDL has used: its identifiers, search_path and role. A
	// concurrent rename or drop of an object that the DDL names aborts the transaction only if the object's schema is among them.
	schemas wordSet
	// uses has the OIDs of the objects on which the objects that the transaction's DDL has created or altered depend, according to pg_depend. The
	// transaction is aborted if another one drops any of them concurrently.
	uses  wordSet
	types []uint32
	// labels is true if the transaction's DDL has a constant, which may be an enum label. A concurrent rename of any label then aborts the
	// transaction, since the other nodes might no longer find the label.
	labels bool
	// rows is true if the transaction's DDL has a constant that looks like a composite value. Its type is unknown, so a concurrent change of any row
	// type aborts the transaction.
	rows bool
	// derives is true if the transaction may have written generated columns. Decoding leaves those out, so their types must be looked up in the
	// catalog, to check that no concurrent DDL has changed one, as by renaming an enum label.
	derives bool
}

// add records what an insert, update or delete has in the given columns: the object names in regclass and similar values, and the OIDs of types such
// as enums. They are later compared with what concurrent DDL has renamed or dropped.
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

// addDDL records the identifiers and constants of a DDL statement, a ddltext.Message in JSON, to detect a concurrent rename or drop of what they name.
func (w *writtenNames) addDDL(message []byte) {
	var d ddltext.Message
	if anybytes.Unmarshal(message, &d) != nil {
		return // no node can run a malformed statement message
	}
	text := ddltext.ScanText(d.Text, d.Escapes())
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

// computedColumn is a column whose values a DDL statement has computed on this node.
type computedColumn struct{ Type uint32 }

// addComputed records the types and object names (as in regclass values) in the column values that DDL such as CREATE TABLE AS has computed for the
// other nodes, to detect a concurrent rename or drop. message has payload.PrefixRows or PrefixMissing.
func (w *writtenNames) addComputed(message []byte) {
	var m struct {
		Head struct{ Columns, Generated []computedColumn }
		Type uint32
	}
	if anybytes.Unmarshal(message, &m) != nil {
		// The message with the values that a DDL statement computed is malformed. No other node can apply it, so the names in it do not matter.
		return
	}
	w.addType(m.Type)
	columns := slices.Concat(m.Head.Columns, m.Head.Generated)
	var values struct{ Rows, Generated [][]string }
	isAlias := func(c computedColumn) bool { return slices.Contains(objectAliases, c.Type) }
	read := slices.ContainsFunc(columns, isAlias) && anybytes.Unmarshal(message, &values) == nil
	for _, c := range columns {
		// Record the type of each column, except of a regclass or similar one, whose values are recorded below. Going by that type alone, any
		// concurrent DROP would abort the transaction.
		if !read || !isAlias(c) {
			w.addType(c.Type)
		}
	}
	for _, part := range []struct {
		columns []computedColumn
		rows    [][]string
	}{{m.Head.Columns, values.Rows}, {m.Head.Generated, values.Generated}} {
		for _, row := range part.rows {
			for i, value := range row[:min(len(row), len(part.columns))] {
				if isAlias(part.columns[i]) {
					w.words.add([]byte(value))
				}
			}
		}
	}
}

// addReport records the OIDs on which the objects that a DDL statement has created or altered depend, so that a concurrent drop of one is detected.
// message is the statement's report of its effects (payload.PrefixReport).
func (w *writtenNames) addReport(message []byte) {
	var report struct{ Uses string }
	if anybytes.Unmarshal(message, &report) == nil {
		w.uses.add([]byte(report.Uses))
	}
}

// mayResolve reports whether the transaction's DDL may have referred to an object that another transaction has dropped or renamed, and so must be
// aborted. words is the object's former name, split at punctuation, and known is false if that name is unknown. If schema is empty, the object may
// itself be a schema, which search_path can supply without the DDL naming it.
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

// wordSet holds the lower-case words in a transaction's values or DDL. If they may name an object that is concurrently dropped or renamed, the
// transaction is aborted. Texts are split as the SQL function mtm.words splits them. The set is nil until a text is added.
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
			(*s)[pgname.Fold(string(word[:min(len(word), pgname.MaxBytes)]))] = true
		}
	}
}

// mayName reports whether a transaction's values or DDL, whose words are in s, may mention a dropped or renamed object. words is the object's name,
// split at punctuation into blank-separated words, all of which must be in s. If known is false, the name is unknown, and any text may mention it.
func (s wordSet) mayName(words string, known bool) bool {
	lacks := func(word string) bool { return !s[word] }
	return s != nil && (!known || len(s) >= maxNameWords || !slices.ContainsFunc(strings.Fields(cmp.Or(words, noWord)), lacks))
}
