// Package ids runs random programs on sequences through a cluster's gateways, and checks each answer against a model of what one
// PostgreSQL server permits. This file is the model, which is pure. See docs/contributing/testing-sql.md.
//
// The model sees only ascending sequences: a program negates the values of a descending one.
package ids

import (
	"errors"
	"fmt"
	"maps"
	"slices"
)

// The rules. Each violation wraps one of them.
var (
	errRepeat     = errors.New("rule 1, no value is returned twice")
	errDefinition = errors.New("rule 2, each value is one that the definition allows")
	errReset      = errors.New("rule 3, resetting works as on one server")
	errRefusal    = errors.New("rule 4, no lasting state refuses inserts")
	errDump       = errors.New("rule 5, a dump is never behind its rows")
)

const (
	series      = 16      // a node may use only every 16th value
	firstValues = 10      // so many count exactly after a reset
	crashSkips  = 33      // PostgreSQL logs 32 values ahead
	sessions    = 6       // of a program; each has a cache of its own
	plenty      = 1 << 40 // more values than any program draws
)

// definition is what the user gave.
type definition struct {
	sign                       int64 // -1 if the sequence descends; the other fields are multiplied by it
	lo, hi, start, step, cache int64
	cycle                      bool
}

// count is the number of values from v to the end of the range.
func (d definition) count(v int64) int64 {
	if v > d.hi {
		return 0
	}
	return min((d.hi-v)/d.step, plenty) + 1
}

type transaction struct {
	node, session int // node runs it; with one writer that is 0, the leader
	drew          int64
	furthest      int64 // of its values that no savepoint undid, if keeps
	keeps         bool
	committed     bool
	overlapped    bool // it was open beside another transaction, or at a fault, and may fail with 40001
	retried       bool // it follows one that failed so

	// A limit of mtm: an unstepped sequence may repeat the values of a transaction that was still open when another node drew or
	// took over. Such a transaction is exposed. It must not commit if one of its twins, which got one of its values, has.
	exposed bool
	twins   []*transaction
}

// use is the latest return of a value.
type use struct {
	by     *transaction
	tick   int64
	undone bool // by ROLLBACK TO
}

func (u use) committed() bool { return u.by.committed && !u.undone }

// binds reports whether the value must not come again.
func (u use) binds() bool { return u.committed() || !u.by.exposed }

// model is one sequence since its latest reset.
type model struct {
	definition
	oneWriter bool
	open      []*transaction
	seen      map[int64]use

	last   int64 // the furthest value; with called, as PostgreSQL's last_value and is_called
	called bool
	kept   int64 // the furthest committed value

	floor     int64 // no value is before it, or else floorRule is broken
	floorRule error
	anchor    int64 // all values are a multiple of step from it, if anchored
	anchored  bool

	exact  int64 // so many further values are those of one server
	drawer int   // the session that drew last
	gapped bool  // a node may have skipped the first values, because it could not take them over
	head   int64 // the counting node has reserved at least the values up to it

	unseen       int64 // values that may have been used without reaching a client
	tick, wrapAt int64 // tick counts values, also unseen ones; CYCLE wraps no earlier than at wrapAt
}

func newModel(d definition, oneWriter bool) *model {
	m := &model{definition: d, oneWriter: oneWriter}
	m.reset(d.start, false, true)
	return m
}

// clone is the state to which a rollback of ALTER or TRUNCATE returns. No transaction is open.
func (m *model) clone() *model {
	c := *m
	c.seen, c.open = maps.Clone(m.seen), nil
	return &c
}

func (m *model) next() int64 {
	if m.called {
		return m.last + m.step
	}
	return m.last
}

func (m *model) remaining() int64 { return m.count(m.next()) }
func (m *model) wrapped() bool    { return m.cycle && m.tick >= m.wrapAt }

// unstepped reports whether the nodes share all values, instead of each having a series.
func (m *model) unstepped() bool {
	return m.cycle || m.count(m.lo) < 2*series || m.oneWriter && m.step == 1
}

// certain is how many more values the sequence must have: a gap may take half of the rest, and a series uses every 16th.
func (m *model) certain() int64 {
	return max(m.exact, m.remaining()/2/series-m.unseen-sessions*(m.cache-1)-1)
}

// counted is how many values count exactly after a reset here. Of a small range, only a part does.
func (m *model) counted() int64 {
	if m.unstepped() {
		return min(firstValues, m.remaining())
	}
	return min(firstValues, m.remaining()/(2*series)*4)
}

// skip notes that up to n values were lost.
func (m *model) skip(n int64) {
	m.unseen += n
	m.tick += n
	m.exact = 0
}

// reset is RESTART WITH v, or setval(v, called). If exact, the first values must be those of one server.
func (m *model) reset(v int64, called, exact bool) {
	m.seen, m.last, m.called, m.kept = map[int64]use{}, v, called, v-1
	if called {
		m.seen[v], m.kept = use{by: &transaction{committed: true}, tick: m.tick - 1}, v
	}
	m.floor, m.floorRule, m.anchor, m.anchored = m.next(), errReset, v, true
	m.exact, m.drawer, m.unseen, m.wrapAt, m.gapped = 0, 0, 0, m.tick+m.remaining(), !exact
	m.head = m.next() + m.remaining()/4*m.step
	if exact {
		m.exact = m.counted()
	}
}

// alter is ALTER SEQUENCE without RESTART, on a sequence that has not wrapped.
func (m *model) alter(d definition) {
	changesStep := d.step != m.step
	m.unseen = max(m.unseen, (m.unseen*m.step+d.step-1)/d.step) // as many of the new steps
	m.definition = d
	m.head = min(m.head, m.next()+m.remaining()/4*m.step) // a wider range does not make it longer
	m.tick += plenty                                      // the old values are a whole cycle ago once the sequence wraps
	m.exact = min(m.exact, m.counted())
	m.wrapAt = m.tick + m.remaining() - m.unseen
	if !m.called && m.unseen == 0 && (m.exact > 0 || !changesStep) {
		return
	}
	m.exact = 0
	m.wrapAt = m.tick + m.certain()
	if !changesStep {
		return
	}
	m.anchored = false
	var binding []int64
	for v, u := range m.seen {
		if u.binds() {
			binding = append(binding, v)
		}
	}
	if len(binding) > 0 {
		m.floor, m.floorRule = slices.Max(binding)+m.step, errRepeat
	}
}

// uncommitted bounds the number of values that were drawn since the reset, and not committed.
func (m *model) uncommitted() int64 {
	n := m.unseen
	for _, u := range m.seen {
		if !u.committed() {
			n++
		}
	}
	return n
}

func (m *model) begin(node, session int) *transaction {
	t := &transaction{node: node, session: session}
	if m.oneWriter {
		t.node = 0
	}
	for _, other := range m.open {
		t.overlapped, other.overlapped, m.exact, m.gapped = true, true, 0, true
	}
	m.open = append(m.open, t)
	return t
}

// touch notes that t is about to draw from the sequence, or to change it.
func (m *model) touch(t *transaction) {
	for _, other := range m.open {
		if other.node != t.node && m.unstepped() {
			t.exposed, other.exposed = true, true
		}
	}
	if m.cache > 1 && m.drawer != 0 && m.drawer != t.session {
		m.exact = 0
	}
	m.drawer = t.session
}

// draw checks one value that t got. undone says that t rolls back to a savepoint before it.
func (m *model) draw(t *transaction, v int64, undone bool) error {
	if err := m.allows(t, v); err != nil {
		return err
	}
	if !m.anchored {
		m.anchor, m.anchored = v, true
	}
	old, repeats := m.recent(v)
	if repeats && !undone && !old.undone && !slices.Contains(t.twins, old.by) {
		t.twins, old.by.twins = append(t.twins, old.by), append(old.by.twins, t)
	}
	if !repeats || !old.committed() {
		m.seen[v] = use{by: t, tick: m.tick, undone: undone}
	}
	if !undone && (!t.keeps || v > t.furthest) {
		t.furthest, t.keeps = v, true
	}
	t.drew++
	m.tick++
	m.last, m.called, m.exact = max(m.last, v), true, max(0, m.exact-1)
	return nil
}

// recent is the use of v, unless a whole cycle has passed since.
func (m *model) recent(v int64) (use, bool) {
	u, found := m.seen[v]
	return u, found && (!m.wrapped() || m.tick-u.tick < m.count(m.lo))
}

func (m *model) allows(t *transaction, v int64) error {
	old, repeats := m.recent(v)
	repeats = repeats && old.binds() && !t.exposed
	switch got := m.sign * v; {
	case v < m.lo || v > m.hi:
		return fmt.Errorf("%w: %d is out of bounds", errDefinition, got)
	case repeats && m.cycle:
		return fmt.Errorf("%w: %d came again before the whole range was used", errDefinition, got)
	case repeats:
		return fmt.Errorf("%w: %d came again (committed the first time: %t)", errRepeat, got, old.committed())
	case m.wrapped() && (v-m.lo)%m.step == 0:
		return nil
	case v < m.floor:
		return fmt.Errorf("%w: %d comes before %d", m.floorRule, got, m.sign*m.floor)
	case m.anchored && (v-m.anchor)%m.step != 0:
		return fmt.Errorf("%w: %d is no multiple of %d from %d", errDefinition, got, m.step, m.sign*m.anchor)
	case m.exact > 0 && v != m.next():
		return fmt.Errorf("%w: got %d, and one server returns %d", errReset, got, m.sign*m.next())
	}
	return nil
}

func (m *model) end(t *transaction, committed bool) error {
	m.open = slices.DeleteFunc(m.open, func(other *transaction) bool { return other == t })
	if t.exposed {
		m.skip(4 * t.drew) // its node may stay ahead, and the gateway may have tried a statement several times
	}
	if committed && slices.ContainsFunc(t.twins, func(twin *transaction) bool { return twin.committed }) {
		return fmt.Errorf("%w: two transactions committed the same value", errRepeat)
	}
	t.committed = committed
	if committed && t.keeps {
		m.kept = max(m.kept, t.furthest)
	}
	return nil
}

// fault notes that a node has left or returned.
func (m *model) fault() {
	m.skip(crashSkips)
	m.gapped = true
	for _, t := range m.open {
		t.overlapped, t.exposed = true, t.exposed || m.unstepped()
	}
}

// crash notes that a node's PostgreSQL was killed. As on one server, its values that were not committed may come again.
func (m *model) crash(node int) {
	before := len(m.seen)
	maps.DeleteFunc(m.seen, func(_ int64, u use) bool { return u.by.node == node && !u.committed() })
	m.skip(int64(before - len(m.seen)))
}

// usesUpHead reports whether n more values may pass those that the counting node has reserved. That costs the transaction.
func (m *model) usesUpHead(n int64) bool { return m.next()+(n+m.unseen)*m.step > m.head }

// exhausted checks that a statement which wanted n values may fail with 2200H.
func (m *model) exhausted(n int64) error {
	if m.cycle || n <= m.certain() {
		return fmt.Errorf("%w: the sequence has ended, but %d values remain (CYCLE: %t)", errRefusal, m.remaining(), m.cycle)
	}
	return nil
}

// dump checks that setval(v, called) would restore the sequence beyond all committed values.
func (m *model) dump(v int64, called bool) error {
	next := v
	if called {
		next += m.step
	}
	switch {
	case v < m.lo || v > m.hi:
		return fmt.Errorf("%w: %d is out of bounds, so the restore fails", errDump, m.sign*v)
	case v < m.hi && next <= m.kept && !m.wrapped():
		return fmt.Errorf("%w: the restore goes on with %d, and %d is taken", errDump, m.sign*next, m.sign*m.kept)
	}
	return nil
}
