package turns

import (
	"slices"

	"mtm/internal/mtm"
)

// This file lets a busy table return from keys to turns. A transaction that waits for a key lapses, and others then wait for its own keys. Among
// short transactions on few rows such chains would never end, so newcomers stand back while the chains move: from tables with marks, and from the
// rest of a slice, for which the next step of a chain may be waiting.

// resume tells all nodes that t goes on, if it was in a chain.
func (m *Machine) resume(t *txn) {
	if t.chained {
		t.chained = false
		m.setMarks(t, append(slices.Clone(t.marks), mtm.MarkKey(mtm.EveryTable, mtm.MarkResumed)))
	}
}

// drainsUntil returns until when t stands back from a table with marks, or 0 if others may be waiting for it.
func (m *Machine) drainsUntil(t *txn) Time {
	if t.waited || len(t.marks) > 0 {
		return 0
	}
	return m.chainsMoveUntil()
}

// chainsMoveUntil returns until when the next step of a chain is expected, or 0.
func (m *Machine) chainsMoveUntil() Time {
	if m.resumed == 0 {
		return 0
	}
	return m.resumed + m.patience()
}
