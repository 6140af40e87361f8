package turns

// This file serves peers of the previous release, which know no marks. Beside one, a transaction keeps the turn for as long as it did then.

// SetPrevious tells whether some node runs the previous release.
func (m *Machine) SetPrevious(previous bool) { m.previous = previous }

// keptForPrevious reports whether t must not lapse yet.
func (m *Machine) keptForPrevious(now Time, t *txn) bool {
	return m.previous && !t.paused && now-t.since < MarkLimit
}
