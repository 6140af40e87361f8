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

// This file decides which row changes are sent as a set (one statement for many rows), and sends them. apply_set_sql.go builds the statements.

// These are the smallest numbers of row changes for which one statement over arrays is cheaper than a statement per row.
const (
	setFrom  = 4
	scanFrom = 8 // scanFrom is the least number of row changes worth one statement that scans a table without a key.
)

// worthSet reports whether n updates or deletes of rel are cheaper as one statement than as one statement each.
func (t *applyTxn) worthSet(rel *applyRel, n int) bool {
	if rel.finder.scans {
		return n >= scanFrom
	}
	return n >= setFrom
}

// setKind records whether a statement changes many rows at once, and how it finds them. After a failure, this decides whether a retry
// row by row may succeed.
type setKind uint8

const (
	notSet   setKind = iota
	keyedSet         // A keyedSet is a multi-row statement that finds rows by key, and so finds the same rows as one statement per row would.
	// A scanSet is a multi-row statement on a table without a key. It picks among identical rows before it locks them, so it fails if another
	// transaction changes one meanwhile. A retry row by row can succeed, by taking another of those rows.
	scanSet
)

// rowFinder describes how a multi-row UPDATE or DELETE finds the rows of a table.
type rowFinder struct {
	key   []int // key has the indexes of the columns that identify a row, with the index's leading column first.
	full  bool  // full is set for REPLICA IDENTITY FULL, where the whole old row must match.
	scans bool  // scans is set if the table has REPLICA IDENTITY FULL and no primary key, so rows are found by a scan. key then has all columns.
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
		if c.Key && !f.full && !slices.Contains(f.key, i) { // The origin's table has a different key than the local one.
			return rowFinder{}
		}
	}
	return f
}

// hash returns a hash of row's key, to detect that a transaction changes the same row twice. Values that an UPDATE left out as
// unchanged are taken from before.
//
// Hashing the text is enough, even if equal keys can be spelled differently, because the second change of a row carries the key
// exactly as the first one stored it.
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

// makesSets reports whether several changes of rel may share one statement. They may not if a trigger or rule could notice the difference.
func (t *applyTxn) makesSets(rel *applyRel) bool {
	return t.gather.mode != gatherRuns && !rel.facts.Fires && !rel.facts.Replays && !t.waived.singly[rel.name]
}

// fitsSet reports whether the UPDATE or DELETE c can be part of a multi-row statement.
func (t *applyTxn) fitsSet(c *rowChange) bool {
	rel, f := c.rel, c.rel.finder
	switch {
	case len(f.key) == 0, c.byContent != f.full, bytes.IndexByte(c.where, wherePattern) >= 0:
		return false
	case f.scans && len(c.set) == 0: // Always batch DELETEs on a table without a key, since each one alone might scan the table.
		return true
	case !t.makesSets(rel), len(c.set) > 0 && (c.values == 0 || c.setsIdentity()):
		return false
	// The table has no key, but has other indexes. A single-row UPDATE can use one of them, whereas a multi-row one matches whole rows by their
	// text, and so would scan the table.
	case f.scans && len(rel.equal) > 0:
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

// typed reports whether column i has the same type here as on the sending node, which passing its values in an array requires. User-defined types
// have other OIDs on each node, so they are assumed to match.
func (rel *applyRel) typed(i int) bool {
	sent, here := rel.Columns[i].Type, rel.facts.Types[rel.Columns[i].Name].OID
	return sent == here || sent >= firstUserOID && here >= firstUserOID
}

// inArray reports whether column i can be passed as an array, without which rows are written one by one. A type without a usable array type is sent
// as text and cast, but only if it is built in, because another type's owner could define that cast. The cast is also ruled out if the table is
// written under the remote client's settings, such as lc_monetary, which would change how it parses the text.
func (rel *applyRel) inArray(i int) bool {
	typ := rel.facts.Types[rel.Columns[i].Name]
	return rel.typed(i) && (typ.Array != 0 || typ.OID < firstUserOID && typ.OID != nodeTree && !rel.derives)
}

// joins reports whether an UPDATE or DELETE of many rows, whose keys are passed as arrays, can find the table's rows by column i through an index.
func (rel *applyRel) joins(i int) bool {
	name := rel.Columns[i].Name
	return rel.typed(i) && rel.facts.Types[name].Array != 0 && rel.indexed(i) && !strings.HasSuffix(rel.equal[name].Type, "[]")
}

// findIn fills c.find with the values by which a multi-row statement finds c's row, in the order of findColumns. With REPLICA IDENTITY FULL, the
// text of the whole old row comes last.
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

// findColumns returns the indexes of the columns by which c's row is found when many updates or deletes are sent as one statement. That statement
// joins the table to arrays of these columns' values. The result is nil for a table without a key.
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

// sameShape reports whether c and d, which change the same table, assign and compare the same columns, so that one statement can apply both.
func (c *rowChange) sameShape(d *rowChange) bool {
	return bytes.Equal(c.set, d.set) && c.locksParents == d.locksParents && (c.byContent || bytes.Equal(c.where, d.where))
}

// changeAll sends updates or deletes of distinct rows of one table, in order. Enough consecutive changes that assign and
// compare the same columns share one statement.
func (t *applyTxn) changeAll(changes []*rowChange) error {
	for len(changes) > 0 {
		first, n := changes[0], 1
		for n < len(changes) && first.sameShape(changes[n]) {
			n++
		}
		var err error
		singly := !t.worthSet(first.rel, n)
		// With several key columns, PostgreSQL may use an index that begins with a later one, and change the rows in that index's order. A user's
		// logical slot must see the changes in their original order, so if one exists, send them one by one.
		if !singly && len(first.findColumns()) > 1 {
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

// changeSet sends updates or deletes that assign and compare the same columns as one statement, which must affect one row for each change.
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
			// If this DELETE on a table without a key fails, do not retry it row by row (see setFailed), since each row could cost a table scan.
			note.set = notSet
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

// insertsSet reports whether the Insert messages in bodies can be sent as one INSERT statement with array parameters.
func (t *applyTxn) insertsSet(rel *applyRel, bodies [][]byte) bool {
	for i := range rel.Columns {
		if !rel.inArray(i) {
			return false
		}
	}
	// A row above setMaxBytes is too large for an array parameter. Only the last row can be that large, because the collected rows are sent
	// as soon as they reach that size.
	return len(rel.Columns) > 0 && t.makesSets(rel) && len(bodies[len(bodies)-1]) <= setMaxBytes
}

// insertSet sends several rows as one INSERT statement. It is used if the rows are too few for COPY, or must be written with an
// ordinary role's rights.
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

// setStmt returns rel's cached multi-row statement, and calls build to create it on first use. shape is the cache key, which encodes the kind of
// change and the columns that it assigns and compares.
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

// setParams returns the parameters of a multi-row statement: the array literals, which it closes, followed by the number of rows.
func setParams(arrays [][]byte, rows int) [][]byte {
	for i := range arrays {
		arrays[i] = append(arrays[i], '}')
	}
	return append(arrays, strconv.AppendInt(nil, int64(rows), 10))
}

// appendElement appends a value, or NULL for nil, to an array literal that has no closing brace yet.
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

// setFailed reports whether err came from a multi-row statement whose rows may succeed one by one. If so, the next attempt sends that table's rows
// singly. All other error handling therefore only has to interpret single-row statements.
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
