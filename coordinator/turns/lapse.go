package turns

import (
	"cmp"
	"slices"

	"mtm/internal/mtm"
)

// This file lets a transaction that stays open exchange the turn for the keys of its rows (T5).

// MarkChange takes or releases a mark of a transaction. Key has no database.
type MarkChange struct {
	PID     uint32
	Key     mtm.LockKey
	Release bool
	After   mtm.GID // the transaction that a release waits for
}

// unknownRows is the mark of a transaction whose rows are not known yet.
var unknownRows = mtm.MarkKey(mtm.EveryTable, mtm.MarkUnkeyed)

// lapse has the transactions that stay open take their keys, and stops waiting for those that are slow at it.
func (m *Machine) lapse(now Time) {
	moved := m.moved(now)
	var due []*txn
	for _, t := range m.txns {
		if t.standing.Writes() && m.staysOpen(now, moved, t) || t.standing == Lapsing && now-t.active >= maxOpen {
			due = append(due, t)
		}
	}
	slices.SortFunc(due, func(a, b *txn) int { return cmp.Compare(a.PID, b.PID) })
	for _, t := range due {
		if t.standing == Lapsing {
			m.setMarks(t, append(slices.Clone(t.marks), unknownRows))
			m.stepAside(t)
			continue
		}
		if t.standing, t.active = Lapsing, now; t.used {
			t.lapsed, m.ready.Lapse = true, append(m.ready.Lapse, t.PID)
		}
		if !t.used || m.plant.LapsesWithoutKeys {
			m.stepAside(t)
		}
	}
}

// Keys is what a transaction outside the turn has.
type Keys struct {
	Marks   []mtm.LockKey // in place of its earlier ones
	Chained bool          // it has keys, and waits for a row
}

// Keyed tells that the transaction of process pid has keys for its rows. It answers Ready.Lapse, and may be repeated.
func (m *Machine) Keyed(now Time, pid uint32, keys Keys) {
	t := m.txns[pid]
	if t == nil {
		return
	}
	if m.setMarks(t, keys.Marks); t.standing == Lapsing {
		m.stepAside(t)
	}
	if keys.Chained {
		t.chained = true
	} else {
		m.resume(t)
	}
	m.advance(now)
}

func (m *Machine) setMarks(t *txn, marks []mtm.LockKey) {
	var kept []mtm.LockKey
	for _, key := range marks {
		if slices.Contains(kept, key) {
			continue
		}
		if kept = append(kept, key); !slices.Contains(t.marks, key) {
			m.ready.Marks = append(m.ready.Marks, MarkChange{PID: t.PID, Key: key})
		}
	}
	for _, key := range t.marks {
		if !slices.Contains(kept, key) {
			m.ready.Marks = append(m.ready.Marks, MarkChange{PID: t.PID, Key: key, Release: true})
		}
	}
	t.marks = kept
}

// stepAside ends the admission of t.
func (m *Machine) stepAside(t *txn) {
	m.admitted--
	t.standing = Lapsed
	m.answerLapsing(t)
}

func (m *Machine) answerLapsing(t *txn) {
	if t.asksAgain {
		t.asksAgain, m.ready.Answers = false, append(m.ready.Answers, Answer{t.PID, None})
	}
}
