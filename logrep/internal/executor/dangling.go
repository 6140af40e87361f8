package executor

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"

	"mtm/internal/mtm"
	"mtm/logrep/internal/textform"
	"mtm/logrep/nodestate"
	"mtm/logrep/pgoutput"
)

// A value of regclass, or of another OID alias type, is replicated as its object's name. Once the object is dropped, the value is "dangling":
// PostgreSQL prints it as a number, which differs on each node. This file handles such values as follows:
//
//   - In an old row, a dangling value matches any other dangling value. Such tables have REPLICA IDENTITY FULL, so the other columns identify the
//     row, and an UPDATE assigns only the columns that it has changed.
//   - In a new row, the origin's number could name an unrelated object on this node, now or later. So the bit danglingOffset is set in it.
//   - A temporary object exists on one node only, so its name is dangling on the others. It is stored as a random number, because the names of
//     temporary objects are reused.

const danglingOffset = 1 << 31

var temporaryName = regexp.MustCompile(`^pg_(toast_)?temp_[0-9]+(\.|$)`)

// anyDangling is a regular expression for the text of a regclass or similar value whose object is dropped (a bare OID) or temporary.
const anyDangling = `(?:[0-9]{5,}|pg_temp_[0-9]+(?:\.\w+)?)`

// AliasesSQL selects where the columns of table r contain regclass or another OID alias type, as nodestate.TableFacts.Aliases.
var AliasesSQL = "(" + textform.TablePartsSQL + "SELECT " + aliasPathsSQL + ")"

var aliasPathsSQL = textform.PathsSQL(`0 <= ALL (path) AND
      typ IN (SELECT oid FROM pg_type WHERE typnamespace = 'pg_catalog'::regnamespace AND typname >= 'reg' AND typname < 'reh')`)

// danglingOID is the OID of a dropped or temporary object, found at text[from:to] of a value.
type danglingOID struct {
	oid      uint64
	from, to int
}

// dangling finds the regclass or similar values, at path within a column's text, that mean nothing on this node: OIDs of dropped objects, and names
// of temporary ones. A name that consists of digits is quoted, and so is not mistaken for an OID.
func dangling(text []byte, path nodestate.TypePath) (found []danglingOID) {
	for _, p := range textform.Locate(text, path) {
		oid, err := strconv.ParseUint(string(p.Text), 10, 32)
		if temporaryName.Match(p.Text) {
			oid, err = firstUserOID+rand.Uint64N(danglingOffset-firstUserOID), nil
		}
		if err == nil && oid >= firstUserOID {
			found = append(found, danglingOID{oid, p.At[0], p.At[len(p.At)-1] + 1})
		}
	}
	return found
}

// replaceDangling rewrites the regclass or similar values, at paths within a column's text, whose objects are dropped or temporary, because those
// differ between nodes. Each becomes number(oid), and the text between them goes through rest. The result is nil if there is none.
func replaceDangling(text []byte, paths []nodestate.TypePath, number func(uint64) string, rest func(string) string) []byte {
	var found []danglingOID
	for _, path := range paths {
		found = append(found, dangling(text, path)...)
	}
	if found == nil {
		return nil
	}
	slices.SortFunc(found, func(a, b danglingOID) int { return a.from - b.from })
	var out []byte
	done := 0
	for _, d := range found {
		// A regclass value that names another node's temporary object becomes a random OID. Within an array or composite the name may be quoted, but
		// an OID is not, so replace the quotes too.
		for d.from > done && isQuote(text[d.from-1]) {
			d.from--
		}
		for d.to < len(text) && isQuote(text[d.to]) {
			d.to++
		}
		out, done = append(out, rest(string(text[done:d.from]))+number(d.oid)...), d.to
	}
	return append(out, rest(string(text[done:]))...)
}

func isQuote(c byte) bool { return c == '"' || c == '\\' }

// danglingPattern returns a regular expression by which an UPDATE or DELETE finds the old value of column i, if that has a regclass or similar value
// of a dropped object. Such a value prints as an OID, which differs between nodes. Otherwise the result is nil.
func (rel *applyRel) danglingPattern(i int, text []byte) []byte {
	pattern := replaceDangling(text, rel.aliases[rel.Columns[i].Name], func(uint64) string { return anyDangling }, regexp.QuoteMeta)
	if pattern == nil {
		return nil
	}
	return slices.Concat([]byte("^"), pattern, []byte("$"))
}

// linksAliases reports whether rel has a regclass or similar column that may be part of a foreign key, on either side. OIDs of dropped objects differ
// between nodes, so a change may normally take any of the rows that differ only in those. With a foreign key, such rows are linked to different rows,
// so a change must match exactly one.
func (rel *applyRel) linksAliases() bool {
	for i, c := range rel.Columns {
		if rel.aliases[c.Name] != nil && (rel.facts.Referenced || rel.refers(i)) {
			return true
		}
	}
	return false
}

// refuseDangling returns an error if a foreign key column of the new row holds the OID of a dropped object. For an UPDATE, set marks the assigned
// columns; for an INSERT it is nil.
func (t *applyTxn) refuseDangling(rel *applyRel, row pgoutput.Tuple, set []byte) error {
	for i := 0; t.fk != nil && rel.aliases != nil && i < len(row); i++ {
		if (set == nil || set[i] == 's') && rel.refers(i) && rel.danglingPattern(i, row[i].Data) != nil {
			return &mtm.Error{
				Code: mtm.CodeNotSupported, Msg: "a foreign key of table " + rel.name + " cannot be set to the OID of a dropped object",
				Hint: "Write the row before the object is dropped.",
			}
		}
	}
	return nil
}

// stored returns the text to store for a new value of column i. A regclass or similar value of a dropped object arrives as another node's OID, and
// gets its top bit set, lest it name an unrelated object here. Without REPLICA IDENTITY FULL a key column keeps the OID despite that risk, because
// later changes find the row by it. An xml value gets back the newline that its next printing drops.
func (rel *applyRel) stored(i int, text []byte) []byte {
	if rel.facts.XML != nil {
		text = textform.Restore(text, rel.facts.XML[rel.Columns[i].Name])
	}
	if rel.aliases == nil || rel.Identity != 'f' && rel.Columns[i].Key {
		return text
	}
	if moved := moveDangling(text, rel.aliases[rel.Columns[i].Name]); moved != nil {
		return moved
	}
	return text
}

// moveDangling sets the top bit of each dropped object's OID in a replicated column value with regclass or similar parts, because another node's OID
// could name an unrelated object here. It returns nil if text has no such OID.
func moveDangling(text []byte, paths []nodestate.TypePath) []byte {
	move := func(oid uint64) string { return strconv.FormatUint(oid|danglingOffset, 10) }
	return replaceDangling(text, paths, move, func(s string) string { return s })
}

// store adjusts the values of a new row in place, as stored says.
func (rel *applyRel) store(row pgoutput.Tuple) pgoutput.Tuple {
	for i := 0; (rel.aliases != nil || rel.facts.XML != nil) && i < len(row); i++ {
		row[i].Data = rel.stored(i, row[i].Data)
	}
	return row
}
