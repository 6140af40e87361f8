package executor

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"

	"mtm"
	"mtm/logrep/internal/catalog"
	"mtm/logrep/pgoutput"
)

// A value of regclass, or of another OID alias type, travels as its object's name. Once the object is dropped the value dangles: it is
// written as a number, which is another on each node. So:
//
//   - In an old row, a dangling value matches any other. Such tables have REPLICA IDENTITY FULL, so the other columns tell rows apart, and
//     an UPDATE leaves alone what it has not changed.
//   - In a new row, the origin's number could name an unrelated object here, now or later. It is moved by danglingOffset.
//   - A temporary object is on one node only, so its name dangles on the others. It gets a random number: such names are used again.

const danglingOffset = 1 << 31

var temporaryName = regexp.MustCompile(`^pg_(toast_)?temp_[0-9]+(\.|$)`)

// anyDangling matches a dangling value, and what it may be at its origin.
const anyDangling = `(?:[0-9]{5,}|pg_temp_[0-9]+(?:\.\w+)?)`

// AliasesSQL is catalog.TableFacts.Aliases of table r.
const AliasesSQL = `(WITH RECURSIVE part (col, typ, path) AS (
      SELECT attname, atttypid, '{}'::int[] FROM pg_attribute WHERE attrelid = r.oid AND attnum > 0
      UNION ALL SELECT col, p.typ, path || p.step FROM part, LATERAL (SELECT * FROM pg_type WHERE oid = typ OFFSET 0) t, LATERAL (
        SELECT t.typbasetype, '{}'::int[] WHERE t.typtype = 'd'
        UNION ALL SELECT t.typelem, '{0}' WHERE t.typoutput = 'array_out'::regproc AND t.typtype = 'b'
        UNION ALL SELECT atttypid, ARRAY[row_number() OVER (ORDER BY attnum)::int] FROM pg_attribute
          WHERE attrelid = t.typrelid AND attnum > 0 AND NOT attisdropped) p (typ, step))
    SELECT json_object_agg(col, paths) FROM (SELECT col, json_agg(path) AS paths FROM part
      WHERE typ = ANY ('{regclass,regcollation,regconfig,regdictionary,regnamespace,regoper,regoperator,regproc,regprocedure,regrole,regtype}'::regtype[])
      GROUP BY col) a)`

// piece is a part of a value's text, without its quotes. at has the place in the whole text of each of its bytes.
type piece struct {
	text []byte
	at   []int
}

// split gives the elements of an array, or the fields of a composite value. Empty pieces may stand between an array's elements.
func (p piece) split(array bool) []piece {
	open, end := byte('('), byte(')')
	if array {
		open, end = '{', '}'
	}
	var parts []piece
	var part piece
	quoted := false
	for i := slices.Index(p.text, open) + 1; i < len(p.text); i++ {
		switch c := p.text[i]; {
		case i+1 < len(p.text) && (c == '\\' || quoted && c == '"' && p.text[i+1] == '"'):
			i++
		case c == '"':
			quoted = !quoted
			continue
		case !quoted && (c == ',' || c == open || c == end):
			parts, part = append(parts, part), piece{}
			continue
		}
		part.text, part.at = append(part.text, p.text[i]), append(part.at, p.at[i])
	}
	return parts
}

// danglingOID is a number at text[from:to].
type danglingOID struct {
	oid      uint64
	from, to int
}

// dangling finds the numbers at path. A name that consists of digits has quotes.
func (p piece) dangling(path catalog.TypePath) (found []danglingOID) {
	if len(path) == 0 {
		oid, err := strconv.ParseUint(string(p.text), 10, 32)
		if temporaryName.Match(p.text) {
			oid, err = firstUserOID+rand.Uint64N(danglingOffset-firstUserOID), nil
		}
		if err == nil && oid >= firstUserOID {
			found = append(found, danglingOID{oid, p.at[0], p.at[len(p.at)-1] + 1})
		}
		return found
	}
	for i, part := range p.split(path[0] == 0) {
		if path[0] == 0 || path[0] == i+1 {
			found = append(found, part.dangling(path[1:])...)
		}
	}
	return found
}

// replaceDangling rewrites the dangling values in text by number, and what lies between them by rest. nil: there are none.
func replaceDangling(text []byte, paths []catalog.TypePath, number func(uint64) string, rest func(string) string) []byte {
	if len(paths) == 0 {
		return nil
	}
	whole := piece{text, make([]int, len(text))}
	for i := range whole.at {
		whole.at[i] = i
	}
	var found []danglingOID
	for _, path := range paths {
		found = append(found, whole.dangling(path)...)
	}
	if found == nil {
		return nil
	}
	slices.SortFunc(found, func(a, b danglingOID) int { return a.from - b.from })
	var out []byte
	done := 0
	for _, d := range found {
		for d.from > done && isQuote(text[d.from-1]) { // a name may have them, and a number has none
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

// danglingPattern is a regular expression for what an old value of column i is here; nil: its text is the same.
func (rel *applyRel) danglingPattern(i int, text []byte) []byte {
	pattern := replaceDangling(text, rel.aliases[rel.Columns[i].Name], func(uint64) string { return anyDangling }, regexp.QuoteMeta)
	if pattern == nil {
		return nil
	}
	return slices.Concat([]byte("^"), pattern, []byte("$"))
}

// linksAliases reports whether a foreign key may tell rel's dangling values apart. Then a change must match one row only.
func (rel *applyRel) linksAliases() bool {
	for i, c := range rel.Columns {
		if rel.aliases[c.Name] != nil && (rel.facts.Referenced || rel.refers(i)) {
			return true
		}
	}
	return false
}

// refuseDangling fails for a new row that refers to its parent by a dangling value. set, of an UPDATE, says which columns are new.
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

// stored is what this node stores for a new value of column i. Without the whole old row, later changes find it by the origin's number.
func (rel *applyRel) stored(i int, text []byte) []byte {
	if rel.aliases == nil || rel.Identity != 'f' && rel.Columns[i].Key {
		return text
	}
	if moved := moveDangling(text, rel.aliases[rel.Columns[i].Name]); moved != nil {
		return moved
	}
	return text
}

// moveDangling moves the dangling values in text by danglingOffset. nil: there are none.
func moveDangling(text []byte, paths []catalog.TypePath) []byte {
	move := func(oid uint64) string { return strconv.FormatUint(oid|danglingOffset, 10) }
	return replaceDangling(text, paths, move, func(s string) string { return s })
}

// store replaces the values of a new row by those that this node stores.
func (rel *applyRel) store(row pgoutput.Tuple) pgoutput.Tuple {
	for i := 0; rel.aliases != nil && i < len(row); i++ {
		row[i].Data = rel.stored(i, row[i].Data)
	}
	return row
}
