package executor

import (
	"hash/maphash"
	"slices"

	"mtm/logrep/nodestate"
	"mtm/logrep/pgoutput"
)

// Gather buffers row changes, so that those of one table can be sent as sets (one statement for many rows). With a statement per row, PostgreSQL
// spends most of its time on starting and ending statements. The result is the same as in the payload's order, for these reasons:
//
//   - Changes of different tables are reordered only if no user code runs for either table (see movable), and nobody sees the rows
//     before the commit.
//   - Within one table the DELETEs go first, then the UPDATEs in their order, then the INSERTs. An earlier DELETE and a later INSERT only leave
//     fewer rows to collide with in a unique index.
//   - No row is buffered twice: a second change of a row first sends the table's buffered changes.
//
// If a user's logical slot may decode the transaction (feed.go), no change is reordered or merged. A Gather serves one PostgreSQL transaction.
type Gather struct {
	mode   gatherMode
	feed   feedState
	tables map[string]*gathered // tables has the buffered row changes of each table, by quoted name.
	// order lists the tables' buffers in the order of their first row changes, which is also the order in which they are sent.
	order []*gathered
	bytes int

	fixed     *gathered // fixed, if not nil, is the buffer of a table whose changes must not be reordered. No other table is buffered then.
	fixedKind byte      // fixedKind is 'I', 'U' or 'D': the one kind of change that is buffered for a table whose changes must not be reordered.

	// parents lists the tables that foreign keys refer to, and whose new or updated rows are still buffered in memory. Those rows are written to
	// PostgreSQL before an UPDATE that must find and lock the row to which its foreign key refers.
	parents  []*gathered
	parser   pgoutput.Parser
	copyData []byte // copyData is the buffer of the last COPY, kept for reuse.
}

// gatherMode is how freely a Gather may batch, reorder and merge row changes.
type gatherMode uint8

const (
	// gatherSets sorts row changes by table and kind, and sends them in multi-row statements.
	gatherSets gatherMode = iota
	// gatherRuns keeps row changes in order, batching only for COPY and for DELETEs that scan the table. Repairs and recovery's retries use it.
	gatherRuns
	// gatherMerged sends row changes in multi-row statements, and also lets an UPDATE replace a buffered UPDATE of the same row. That can violate a
	// unique index temporarily, in which case recovery retries the transaction in its original order (gatherRuns).
	gatherMerged
)

// gathered holds the buffered row changes of one table.
type gathered struct {
	rel     *applyRel
	deletes []*rowChange
	updates []*rowChange
	inserts [][]byte // inserts has the bodies of the buffered Insert messages.
	given   []string // given has, for each buffered INSERT, the generated column values that the row's own node computed, if the table needs them.
	bytes   int
	// parent is set while a foreign key may refer to one of these buffered rows. They are then listed in Gather.parents, to be written to PostgreSQL
	// before any UPDATE that looks for its referenced row.
	parent bool

	// written detects a second change of a buffered row. It maps the hash of each written row's key to the row's index in updates, or to -1 for an
	// insert. A hash collision only makes the buffer be sent early.
	written map[uint64]int
	// hashed is how many of the buffered INSERTs have their key's hash in written. Keys are hashed only when an UPDATE or DELETE follows, so a load
	// of only inserts never pays for it.
	hashed int

	// wroteLast is how many row keys the table's previous batch recorded in the map written. It is the initial capacity of the next batch's map.
	wroteLast int
}

const (
	gatherMaxBytes = 4 << 20 // gatherMaxBytes limits the buffered changes of all tables together.
	// setMaxBytes limits the row changes that are collected for one table before they are sent as multi-row statements. Updates and deletes of a
	// table without a key are limited only by gatherMaxBytes, because each such statement scans the whole table.
	setMaxBytes = 512 << 10
	changeBytes = 300 // changeBytes is the approximate memory of a buffered UPDATE or DELETE, without its values.
	insertBytes = 24  // insertBytes is the approximate memory of a buffered INSERT, without its values.
)

var keySeed = maphash.MakeSeed()

func newGather(mode gatherMode) *Gather {
	return &Gather{mode: mode, tables: map[string]*gathered{}}
}

// movable reports whether rel's row changes may be delayed for batching, past later changes of other tables. They may not if user code runs for them,
// because it could read other rows. Nor may they if they need triggers turned off, or a helper view for a role without privileges: both end with each
// replicated transaction, whereas a node that is catching up batches across several.
func (t *applyTxn) movable(rel *applyRel) bool {
	f := rel.facts
	return t.gather.mode != gatherRuns && !f.Fires && !f.Calls && !rel.derives && f.Checks <= nodestate.ChecksImmutable && !f.Replays && rel.quirk == 0 &&
		rel.as.may(toChange) && !slices.Contains(t.quiet, rel.name)
}

// heldOf returns the buffer that batches rel's changes, to add one of kind 'I', 'U' or 'D'. Buffering reorders changes, so it first sends all
// buffered ones if their order matters: a trigger or an index function could read other rows, or a user's logical slot decodes them.
func (t *applyTxn) heldOf(rel *applyRel, kind byte) (*gathered, error) {
	g, movable := t.gather, t.movable(rel)
	if g.fixed != nil && g.fixed.rel == rel && g.fixedKind == kind {
		return g.fixed, nil
	}
	one := g.tables[rel.name]
	ends := g.fixed != nil || !movable || one != nil && one.rel != rel || one == nil && g.feed == feedPresent
	if !ends && one != nil && g.passes(one, kind) {
		var err error
		if ends, err = t.feeds(); err != nil {
			return nil, err
		}
	}
	if ends {
		if err := t.endHeld(); err != nil {
			return nil, err
		}
		one = nil
	}
	if one == nil {
		one = &gathered{rel: rel}
		g.tables[rel.name], g.order = one, append(g.order, one)
	}
	if !movable {
		g.fixed, g.fixedKind = one, kind
	}
	return one, nil
}

// passes reports whether adding a change of the given kind to a table's buffered row changes (one) could apply it before a change that preceded it.
// Buffered changes are sent table by table, and within a table the deletes go first, then the updates, then the inserts.
func (g *Gather) passes(one *gathered, kind byte) bool {
	return one != g.order[len(g.order)-1] || kind != 'I' && len(one.inserts) > 0 || kind == 'D' && len(one.updates) > 0
}

// holdInsert buffers the body of an Insert message, so that the row can be sent in a batch.
func (t *applyTxn) holdInsert(rel *applyRel, body []byte) error {
	one, err := t.heldOf(rel, 'I')
	if err != nil {
		return err
	}
	one.inserts = append(one.inserts, body)
	given := t.given(rel)
	if rel.takesValues() {
		one.given = append(one.given, given)
	}
	t.gather.mayBeParent(one)
	return t.addHeldBytes(one, insertBytes+len(body)+len(given))
}

// holdChange buffers an UPDATE or DELETE, or sends it at once if it cannot be part of a multi-row statement. before identifies the row, and after is
// the new row, or nil for a DELETE.
func (t *applyTxn) holdChange(c *rowChange, before, after pgoutput.Tuple) error {
	one, err := t.heldOf(c.rel, kindOf(c, false))
	if err != nil {
		return err
	}
	if c.locksParents {
		if err := t.sendParents(); err != nil {
			return err
		}
	}
	c.given = t.given(c.rel)
	c.preferTwin(t.waiting.gone)
	size := changeBytes + len(c.given)
	for _, p := range c.params {
		size += len(p)
	}
	if size > setMaxBytes || c.twin != "" || !one.endsLike(c) && !t.fitsSet(c) {
		if err := t.sendEarly(one); err != nil {
			return err
		}
		return t.change(c)
	}
	c.findIn(before)
	if err := t.hashInserts(one); err != nil {
		return err
	}
	if at, again := one.written[c.rel.finder.hash(before, nil)]; again {
		if t.gather.mode == gatherMerged && at >= 0 && c.replaces(one.updates[at]) {
			if feeds, err := t.feeds(); err != nil {
				return err
			} else if !feeds {
				one.updates[at] = c
				return t.addHeldBytes(one, size)
			}
		}
		if err := t.sendEarly(one); err != nil {
			return err
		}
	}
	if after == nil {
		one.deletes = append(one.deletes, c)
		return t.addHeldBytes(one, size)
	}
	one.wrote(c.rel.finder.hash(after, before), len(one.updates))
	one.updates = append(one.updates, c)
	if c.moves() {
		t.gather.mayBeParent(one)
	}
	return t.addHeldBytes(one, size)
}

// endsLike reports whether the last buffered UPDATE assigns and compares the same columns as c. If so, c fits a multi-row statement too, and the
// caller need not check its columns' types and indexes again (fitsSet).
func (one *gathered) endsLike(c *rowChange) bool {
	n := len(one.updates)
	return n > 0 && c.byContent == one.updates[n-1].byContent && c.sameShape(one.updates[n-1])
}

func (one *gathered) wrote(key uint64, at int) {
	if one.written == nil {
		one.written = make(map[uint64]int, one.wroteLast)
	}
	one.written[key] = at
}

// hashInserts adds the keys of newly buffered INSERTs to one.written, so that a later change of the same row is detected.
func (t *applyTxn) hashInserts(one *gathered) error {
	for ; one.hashed < len(one.inserts); one.hashed++ {
		row, err := t.parseRow(one.rel, one.inserts[one.hashed])
		if err != nil {
			return err
		}
		one.wrote(one.rel.finder.hash(row, nil), -1)
	}
	return nil
}

// moves reports whether the UPDATE c assigns a key column, and so may change the row's key.
func (c *rowChange) moves() bool {
	for _, i := range c.rel.finder.key {
		if c.set[i] == 's' {
			return true
		}
	}
	return false
}

// replaces reports whether c overwrites everything that the earlier UPDATE wrote in the same row, so that the earlier one can be dropped.
func (c *rowChange) replaces(earlier *rowChange) bool {
	return len(c.set) > 0 && !c.byContent && c.sameShape(earlier) && !c.moves() && slices.EqualFunc(c.find, earlier.find, slices.Equal)
}

func (g *Gather) mayBeParent(one *gathered) {
	if one.rel.facts.Referenced && !one.parent {
		one.parent, g.parents = true, append(g.parents, one)
	}
}

// sendParents sends the buffered rows that a following UPDATE may need to find as the parents of its foreign keys.
func (t *applyTxn) sendParents() error {
	for _, one := range t.gather.parents {
		one.parent = false
		if err := t.sendEarly(one); err != nil {
			return err
		}
	}
	t.gather.parents = nil
	return nil
}

// addHeldBytes adds bytes to the size of the buffer one, and sends buffered changes if a size limit is reached.
func (t *applyTxn) addHeldBytes(one *gathered, bytes int) error {
	one.bytes += bytes
	t.gather.bytes += bytes
	scans := one.rel.finder.scans && len(one.deletes)+len(one.updates) > 0
	switch {
	case t.gather.bytes >= gatherMaxBytes:
		return t.endHeld()
	case one.bytes >= setMaxBytes && !scans:
		return t.sendEarly(one)
	}
	return nil
}

// endHeld sends the buffered row changes of all tables.
func (t *applyTxn) endHeld() error {
	g := t.gather
	for _, one := range g.order {
		if err := t.sendHeld(one); err != nil {
			return err
		}
	}
	clear(g.tables)
	g.order, g.parents, g.fixed = nil, nil, nil
	return nil
}

// sendEarly sends the buffered changes of one table. If a user's logical slot may decode them, it first sends those of the tables buffered earlier,
// to keep the payload's order.
func (t *applyTxn) sendEarly(one *gathered) error {
	for _, earlier := range t.gather.order {
		if earlier == one {
			break
		}
		feeds, err := t.feeds()
		if err != nil {
			return err
		}
		if !feeds {
			break
		}
		if err := t.sendHeld(earlier); err != nil {
			return err
		}
	}
	return t.sendHeld(one)
}

// sendHeld sends the buffered changes of one table: first the deletes, then the updates, then the inserts.
func (t *applyTxn) sendHeld(one *gathered) error {
	if t.job.IsCancelled() {
		return ErrCancelled
	}
	deletes, updates, inserts, given := one.deletes, one.updates, one.inserts, one.given
	t.gather.bytes -= one.bytes
	one.wroteLast = len(one.written)
	one.deletes, one.updates, one.inserts, one.given, one.bytes, one.written, one.hashed = nil, nil, nil, nil, 0, nil, 0
	if err := t.changeAll(deletes); err != nil {
		return err
	}
	if err := t.changeAll(updates); err != nil {
		return err
	}
	err := t.insertAll(one.rel, inserts, given)
	clear(inserts)
	clear(updates)
	one.inserts, one.updates = inserts[:0], updates[:0]
	return err
}

// parseRow parses and validates the body of an Insert message for rel. The row is valid until the next call.
func (t *applyTxn) parseRow(rel *applyRel, body []byte) (pgoutput.Tuple, error) {
	m, err := t.gather.parser.Parse('I', body)
	if err != nil {
		return nil, err
	}
	return rel.check(m.(*pgoutput.Insert).New)
}
