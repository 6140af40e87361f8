package executor

import (
	"bytes"
	"errors"
	"hash/maphash"
	"slices"
	"strconv"
	"strings"

	"mtm/logrep/pgoutput"
)

// This file decides which changes go as a set, and sends sets. apply_set_sql.go has their statements.

// How many changes are worth a set.
const (
	setFrom  = 4
	scanFrom = 8 // the set scans its table
)

// worthSet reports whether n updates or deletes of rel are cheaper as a set.
func (t *applyTxn) worthSet(rel *applyRel, n int) bool {
	if rel.finder.scans {
		return n >= scanFrom
	}
	return n >= setFrom
}

// setKind says what a failed statement was, and so whether single rows may succeed in its place.
type setKind uint8

const (
	notSet   setKind = iota
	keyedSet         // it finds the rows that single statements find
	scanSet          // it picks among equal rows before it locks them, and may miss one where a single statement takes the next
)

// rowFinder is how a set finds the rows of a table.
type rowFinder struct {
	key   []int // the columns that tell rows apart; first the one that leads the index
	full  bool  // REPLICA IDENTITY FULL: the whole old row must match
	scans bool  // full, and without a primary key: key has all columns
}

func (rel *applyRel) newFinder() rowFinder {
	f := rowFinder{full: rel.Identity == 'f'}
	for _, name := range rel.facts.Key {
		i := slices.IndexFunc(rel.Columns, func(c pgoutput.Column) bool { return c.Name == name && c.Key })
		if i < 0 {
			f.key = nil
			break
		}
		f.key = append(f.key, i)
	}
	if f.scans = f.full && f.key == nil; f.scans {
		for i := range rel.Columns {
			f.key = append(f.key, i)
		}
	}
	for i, c := range rel.Columns {
		if c.Key && !f.full && !slices.Contains(f.key, i) { // the origin has another key
			return rowFinder{}
		}
	}
	return f
}

// hash is of row's key. Values that an UPDATE left out as unchanged come from before.
//
// Text is enough to recognize a row, even if equal keys can be spelled differently: a change names its row by the text that the
// last change stored.
func (f rowFinder) hash(row, before pgoutput.Tuple) uint64 {
	var sum uint64
	for _, i := range f.key {
		v := row[i]
		if v.Kind == pgoutput.Unchanged && before != nil {
			v = before[i]
		}
		sum = sum*0x9e3779b97f4a7c15 + maphash.Bytes(keySeed, v.Data)
	}
	return sum
}

// makesSets reports whether rel's changes may go as sets. A trigger or rule could tell a set from single rows.
func (t *applyTxn) makesSets(rel *applyRel) bool {
	return t.gather.mode != gatherRuns && !rel.facts.Fires && !rel.facts.Replays && !t.waived.singly[rel.name]
}

// fitsSet reports whether a set can do what c does.
func (t *applyTxn) fitsSet(c *rowChange) bool {
	rel, f := c.rel, c.rel.finder
	switch {
	case len(f.key) == 0, c.byContent != f.full, bytes.IndexByte(c.where, wherePattern) >= 0:
		return false
	case f.scans && len(c.set) == 0: // each single DELETE may scan the table too
		return true
	case !t.makesSets(rel), len(c.set) > 0 && (c.values == 0 || c.setsIdentity()):
		return false
	case f.scans && len(rel.equal) > 0: // a single UPDATE uses the index
		return false
	}
	for i, s := range c.set {
		if s == 's' && !rel.inArray(i) {
			return false
		}
	}
	if f.full {
		return f.scans || !slices.ContainsFunc(f.key, func(i int) bool { return !rel.joins(i) })
	}
	for i, how := range c.where {
		if how != whereNot && (how != whereEqual || !rel.joins(i)) {
			return false
		}
	}
	return true
}

// typed reports whether column i has the type here that it had at the origin, as far as OIDs tell.
func (rel *applyRel) typed(i int) bool {
	sent, here := rel.Columns[i].Type, rel.facts.Types[rel.Columns[i].Name].OID
	return sent == here || sent >= firstUserOID && here >= firstUserOID
}

// inArray reports whether an array parameter can carry the values of column i. Types without a usable array type go as text and
// are cast, but only PostgreSQL's own: the owner of another type could define that cast. A cast would also read under the trigger's lateSettings.
func (rel *applyRel) inArray(i int) bool {
	typ := rel.facts.Types[rel.Columns[i].Name]
	return rel.typed(i) && (typ.Array != 0 || typ.OID < firstUserOID && typ.OID != nodeTree && !rel.derives)
}

// joins reports whether a set can find rows by column i through an index.
func (rel *applyRel) joins(i int) bool {
	name := rel.Columns[i].Name
	return rel.typed(i) && rel.facts.Types[name].Array != 0 && rel.indexed(i) && !strings.HasSuffix(rel.equal[name].Type, "[]")
}

// findIn notes the values by which a set finds c's row, in the order of findColumns. A whole old row comes last.
func (c *rowChange) findIn(before pgoutput.Tuple) {
	if !c.byContent {
		c.find = c.params[c.values:]
		return
	}
	for _, i := range c.findColumns() {
		c.find = append(c.find, before[i].Data)
	}
	c.find = append(c.find, []byte(contentKey(before)))
}

// findColumns are the columns that a set of changes like c joins by.
func (c *rowChange) findColumns() (columns []int) {
	switch {
	case c.rel.finder.scans:
		return nil
	case c.byContent:
		return c.rel.finder.key
	}
	for i, how := range c.where {
		if how != whereNot {
			columns = append(columns, i)
		}
	}
	return columns
}

// sameShape reports whether one statement can do c and d, which are of one table.
func (c *rowChange) sameShape(d *rowChange) bool {
	return bytes.Equal(c.set, d.set) && c.locksParents == d.locksParents && (c.byContent || bytes.Equal(c.where, d.where))
}

// changeAll sends changes of different rows of one table, in their order.
func (t *applyTxn) changeAll(changes []*rowChange) error {
	for len(changes) > 0 {
		first, n := changes[0], 1
		for n < len(changes) && first.sameShape(changes[n]) {
			n++
		}
		var err error
		singly := !t.worthSet(first.rel, n)
		if !singly && len(first.findColumns()) > 1 { // an index on another of them allows a plan that reads the table in its own order
			if singly, err = t.feeds(); err != nil {
				return err
			}
		}
		if !singly {
			err = t.changeSet(changes[:n])
		} else {
			for i := 0; i < n && err == nil; i++ {
				err = t.change(changes[i])
			}
		}
		if err != nil {
			return err
		}
		changes = changes[n:]
	}
	return nil
}

// changeSet sends changes of one shape as one statement, which must hit a row for each.
func (t *applyTxn) changeSet(changes []*rowChange) error {
	first, rel := changes[0], changes[0].rel
	arrays := make([][]byte, first.values+len(first.find), first.values+len(first.find)+1)
	var given []string
	for _, c := range changes {
		if rel.takesValues() && c.values > 0 {
			given = append(given, c.given)
		}
		for i, v := range c.params[:c.values] {
			arrays[i] = appendElement(arrays[i], v)
		}
		for i, v := range c.find {
			arrays[c.values+i] = appendElement(arrays[c.values+i], v)
		}
	}
	note := sentStmt{rel: rel, set: keyedSet}
	if rel.finder.scans {
		if note.set = scanSet; len(first.set) == 0 {
			note.set = notSet // there is no other way for them
		}
	}
	checked := t.checked || t.guarded(rel) || rel.finder.scans
	if !checked {
		note.rows = int64(len(changes))
	}
	shape := "*" + string(first.shape(checked))
	if first.byContent {
		shape = "*" + string(kindOf(first, checked)) + string(first.set)
	}
	st := t.setStmt(rel, toChange, shape, func(b *setBuilder) string { return b.change(first, checked) })
	return t.sendSet(st, arrays, given, len(changes), note)
}

// insertsSet reports whether these INSERTs can go as a set.
func (t *applyTxn) insertsSet(rel *applyRel, bodies [][]byte) bool {
	for i := range rel.Columns {
		if !rel.inArray(i) {
			return false
		}
	}
	return len(rel.Columns) > 0 && t.makesSets(rel) && len(bodies[len(bodies)-1]) <= setMaxBytes // a larger row ends what is held
}

// insertSet sends INSERTs as one statement: too few for a COPY, or of a table that its owner must write.
func (t *applyTxn) insertSet(rel *applyRel, bodies [][]byte, given []string) error {
	arrays := make([][]byte, len(rel.Columns), len(rel.Columns)+1)
	for _, body := range bodies {
		row, err := t.parseRow(rel, body)
		if err != nil {
			return err
		}
		for i, v := range rel.store(row) {
			arrays[i] = appendElement(arrays[i], v.Data)
		}
	}
	return t.sendSet(t.setStmt(rel, toInsert, "*I", (*setBuilder).insert), arrays, given, len(bodies), sentStmt{rel: rel, set: keyedSet})
}

// setStmt finds or builds the statement for sets of one shape.
func (t *applyTxn) setStmt(rel *applyRel, privileges, shape string, build func(*setBuilder) string) *applyStmt {
	target := t.through(rel, privileges)
	st := target.stmts[shape]
	if st == nil {
		b := &setBuilder{rel: rel, target: target.name}
		st = &applyStmt{sql: build(b)}
		st.types, st.casts = b.types, b.casts
		target.stmts[shape] = st
	}
	return st
}

// setParams closes the arrays, and adds the number of rows.
func setParams(arrays [][]byte, rows int) [][]byte {
	for i := range arrays {
		arrays[i] = append(arrays[i], '}')
	}
	return append(arrays, strconv.AppendInt(nil, int64(rows), 10))
}

// appendElement adds a value, or NULL for nil, to an open array in text form.
func appendElement(array, value []byte) []byte {
	if len(array) == 0 {
		array = append(array, '{')
	} else {
		array = append(array, ',')
	}
	if value == nil {
		return append(array, "NULL"...)
	}
	array = append(array, '"')
	if bytes.IndexByte(value, '"') < 0 && bytes.IndexByte(value, '\\') < 0 {
		return append(append(array, value...), '"')
	}
	for _, c := range value {
		if c == '"' || c == '\\' {
			array = append(array, '\\')
		}
		array = append(array, c)
	}
	return append(array, '"')
}

// setFailed reports whether err came from a set where single rows may succeed, and has the next try send those. All else that is
// learned from errors is thus learned from single rows.
func (s *Session) setFailed(err error) bool {
	st, ok := errors.AsType[*stmtError](err)
	if !ok || st.set == notSet || transient(st.err.Code) {
		return false
	}
	if _, missing := missingRow(err); missing && st.set == keyedSet {
		return false
	}
	return addOnce(s.waived.singly, st.rel.name)
}
