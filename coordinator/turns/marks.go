package turns

import (
	"cmp"
	"slices"

	"mtm/internal/mtm"
)

// This file says what the marks of other transactions ask of a statement (T6).

// Need is what a statement may need of other transactions.
type Need struct {
	Reaches func(table string) bool // whether it may change or lock rows of a table with that name
	Inserts bool                    // it may insert a value of a unique key that another has too
	Once    bool                    // it cannot be repeated
	// Urgent is true if its transaction has table locks, for which the owner of a mark may be waiting.
	Urgent bool
}

// Needer is a statement. It is asked only while there are marks.
type Needer interface{ Need() Need }

// Verdict says under which conditions a statement runs.
type Verdict struct {
	Standing Standing
	// Marked is the strongest mark that another transaction has on its tables, or 0. If there is one, the statement must ask for the keys of its rows.
	Marked mtm.MarkKind
	// Blind is true if another node may have some of those rows without their keys.
	Blind bool
}

// seenMark is a mark, and when its claims were first seen, in their order. The last is the newest.
type seenMark struct {
	mtm.Mark
	seen []sighting
}

type sighting struct {
	serial uint64
	at     Time
}

// maxSightings bounds seenMark.seen. A claim whose sighting is dropped counts as younger than it is.
const maxSightings = 32

// Marked tells the marks that the database now has.
func (m *Machine) Marked(now Time, marks []mtm.Mark) {
	if slices.EqualFunc(m.marks, marks, func(a seenMark, b mtm.Mark) bool { return a.Mark == b }) {
		return
	}
	known := make([]seenMark, len(marks))
	for i, mark := range marks {
		var seen []sighting
		if at := slices.IndexFunc(m.marks, func(o seenMark) bool { return o.Table == mark.Table && o.Kind == mark.Kind }); at >= 0 {
			seen = m.marks[at].seen
		}
		if at, _ := slices.BinarySearchFunc(seen, mark.Newest, func(s sighting, serial uint64) int { return cmp.Compare(s.serial, serial) }); at < len(seen) {
			seen = append(seen[:at], sighting{mark.Newest, seen[at].at})
		} else if seen = append(seen, sighting{mark.Newest, now}); len(seen) > maxSightings {
			seen = slices.Delete(seen, 1, 2)
		}
		if known[i] = (seenMark{mark, seen}); mark.Kind == mtm.MarkResumed {
			m.resumed = max(m.resumed, seen[len(seen)-1].at)
		}
	}
	m.marks = known
	m.wake(func(*txn) bool { return true })
}

// judge returns the Verdict for a statement of t, without its Standing, and until when the statement must wait for marks to go.
func (m *Machine) judge(t *txn, statement Needer) (v Verdict, until Time) {
	var need Need
	for _, mark := range m.marks {
		local := mark.Nodes == mtm.Nodes(m.node)
		if local && mark.PID == t.PID || mark.Kind == mtm.MarkResumed {
			continue
		}
		if need.Reaches == nil {
			need = statement.Need()
		}
		if mark.Table != mtm.EveryTable && !need.Reaches(mark.Table) {
			continue
		}
		v.Marked, v.Blind = max(v.Marked, mark.Kind), v.Blind || mark.Kind == mtm.MarkUnkeyed && !local
		if need.Urgent {
			continue
		}
		// PostgreSQL orders the writers of one node. A new transaction waits for that node's marks all the same, so that the other nodes get their chance.
		keyless := mark.Kind >= mtm.MarkAll || mark.Kind == mtm.MarkInserts && need.Inserts
		keyless = keyless || mark.Kind == mtm.MarkBlocked && len(t.marks) == 0 // with keys, t may be what that statement waits for
		if keyless && (!local || !t.used) || need.Once && !local {
			until = max(until, mark.seen[len(mark.seen)-1].at+t.scale(MarkLimit))
		}
	}
	if v.Marked != 0 && !need.Urgent {
		until = max(until, m.drainsUntil(t))
	}
	return v, until
}

// delay reports whether t must wait for marks, and if so lets it.
func (m *Machine) delay(now Time, t *txn, until Time) bool {
	if until <= now {
		return false
	}
	t.delayedAt = cmp.Or(t.delayedAt, now)
	if t.delayedTo = min(until, t.delayedAt+t.scale(MarkLimit)-t.waitedFor); t.delayedTo <= now {
		return false
	}
	if t.paused, m.delayed = true, append(m.delayed, t); !m.sharing.on { // the wait may hide a meeting
		m.sharing.met(now)
	}
	if !t.used && t.standing.admitted() {
		m.stepAside(t)
	}
	m.advance(now)
	return true
}

// wake ends the delay of the transactions for which due returns true.
func (m *Machine) wake(due func(*txn) bool) {
	m.delayed = slices.DeleteFunc(m.delayed, func(t *txn) bool {
		if !due(t) {
			return false
		}
		m.ready.Answers = append(m.ready.Answers, Answer{t.PID, None})
		return true
	})
}
