package executor

import (
	"hash/maphash"
	"slices"

	"mtm/logrep/internal/catalog"
	"mtm/logrep/pgoutput"
)

// Gather holds row changes back, so that those of one table can be sent as sets: with a statement for each row, PostgreSQL spends
// most of its time on beginning and ending statements. The result is that of the payload's order, for these reasons:
//
//   - Changes of different tables change places only if no user code runs for either (see movable), and nobody sees the rows
//     before the commit.
//   - Of one table the DELETEs go first, then the UPDATEs in their order, then the INSERTs. An earlier DELETE and a later INSERT
//     only leave fewer rows to collide with in a unique index.
//   - No row is held twice: a change of a row that a held change has written sends the table's changes first.
//
// For a feed (feed.go) no change passes or replaces another. A Gather is for one PostgreSQL transaction.
type Gather struct {
	mode   gatherMode
	feed   feedState
	tables map[string]*gathered // by quoted name
	order  []*gathered          // in the order of their first rows
	bytes  int

	fixed     *gathered // a table that is not movable; then nothing else is held
	fixedKind byte      // of its changes: I, U or D

	parents  []*gathered // tables that may hold new keys which foreign keys refer to
	parser   pgoutput.Parser
	copyData []byte // the buffer of the last COPY
}

// gatherMode says how far a Gather may depart from one statement for each change.
type gatherMode uint8

const (
	// gatherSets does all that Gather describes.
	gatherSets gatherMode = iota
	// gatherRuns keeps the order, and makes sets only for COPY and for DELETEs that scan the table.
	gatherRuns
	// gatherMerged is gatherSets, and an UPDATE replaces a held one of the same row. That can violate a unique index for a
	// moment; recovery then repeats the transaction with gatherRuns.
	gatherMerged
)

// gathered is what is held of one table.
type gathered struct {
	rel     *applyRel
	deletes []*rowChange
	updates []*rowChange
	inserts [][]byte // message bodies
	given   []string // of inserts, if the table takes generated values
	bytes   int
	parent  bool // it is in Gather.parents

	// written has the hashed key of each row that a held change writes, with its place in updates, or -1. A collision
	// only ends a set early.
	written map[uint64]int
	hashed  int // how many of inserts are in written: a plain load needs none

	wroteLast int // the size of written in the set before
}

const (
	gatherMaxBytes = 4 << 20   // held of all tables
	setMaxBytes    = 512 << 10 // held of one table, unless each of its sets scans it
	changeBytes    = 300       // what an UPDATE or DELETE costs beside its values, about
	insertBytes    = 24        // the same for an INSERT
)

var keySeed = maphash.MakeSeed()

func newGather(mode gatherMode) *Gather {
	return &Gather{mode: mode, tables: map[string]*gathered{}}
}

// movable reports whether rel's changes may change places. User code could look at other rows, and what suspend and through have done for a
// table ends with the payload.
func (t *applyTxn) movable(rel *applyRel) bool {
	f := rel.facts
	return t.gather.mode != gatherRuns && !f.Fires && !f.Calls && !rel.derives && f.Checks <= catalog.ChecksImmutable && !f.Replays && rel.quirk == 0 &&
		rel.as.may(toChange) && !slices.Contains(t.quiet, rel.name)
}

// heldOf returns where a change of rel is held, after sending what it must not pass.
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

// passes reports whether a further change of one may be sent before a change that is held.
func (g *Gather) passes(one *gathered, kind byte) bool {
	return one != g.order[len(g.order)-1] || kind != 'I' && len(one.inserts) > 0 || kind == 'D' && len(one.updates) > 0
}

// holdInsert holds the body of an Insert message back.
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
	return t.grew(one, insertBytes+len(body)+len(given))
}

// holdChange holds an UPDATE or DELETE back, or sends it if it fits no set. before identifies the row; after is nil for a DELETE.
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
				return t.grew(one, size)
			}
		}
		if err := t.sendEarly(one); err != nil {
			return err
		}
	}
	if after == nil {
		one.deletes = append(one.deletes, c)
		return t.grew(one, size)
	}
	one.wrote(c.rel.finder.hash(after, before), len(one.updates))
	one.updates = append(one.updates, c)
	if c.moves() {
		t.gather.mayBeParent(one)
	}
	return t.grew(one, size)
}

// endsLike reports whether the last held UPDATE has the shape of c, which then fits a set too.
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

// hashInserts enters the held INSERTs into one.written.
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

// moves reports whether c may change the row's key.
func (c *rowChange) moves() bool {
	for _, i := range c.rel.finder.key {
		if c.set[i] == 's' {
			return true
		}
	}
	return false
}

// replaces reports whether c overwrites all that the earlier UPDATE wrote, in the same row.
func (c *rowChange) replaces(earlier *rowChange) bool {
	return len(c.set) > 0 && !c.byContent && c.sameShape(earlier) && !c.moves() && slices.EqualFunc(c.find, earlier.find, slices.Equal)
}

func (g *Gather) mayBeParent(one *gathered) {
	if one.rel.facts.Referenced && !one.parent {
		one.parent, g.parents = true, append(g.parents, one)
	}
}

// sendParents sends the held rows that an UPDATE may look for as its parents.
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

// grew keeps what is held within its bounds.
func (t *applyTxn) grew(one *gathered, bytes int) error {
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

// endHeld sends all that is held back.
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

// sendEarly sends what is held of one table, and for a feed what came before it.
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

// sendHeld sends what is held of one table.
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

// parseRow reads an INSERT of rel. The row is valid until the next call.
func (t *applyTxn) parseRow(rel *applyRel, body []byte) (pgoutput.Tuple, error) {
	m, err := t.gather.parser.Parse('I', body)
	if err != nil {
		return nil, err
	}
	return rel.check(m.(*pgoutput.Insert).New)
}
