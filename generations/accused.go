package generations

import "mtm"

// This file is about members that are to leave without being measured, and about those whose measurements are excused.

const (
	busyMemory    = 600_000 // milliseconds for which the exclusion of a busy node is remembered
	accusedMillis = 1000    // Slowness.Millis of an accused member: commits have waited for it at least so long
)

// hearAccusers takes a member's word that another one is outvoted or overdue. It takes no word that would leave no majority. All nodes go
// by ascending number, so they agree on who stays.
func (m *Machine) hearAccusers() {
	var outvoted, overdue mtm.NodeSet
	for _, id := range m.st.Gen.Members.IDs() {
		p := m.paceOf(id)
		outvoted, overdue = outvoted.Union(p.Outvoted), overdue.Union(p.Overdue)
	}
	accused := outvoted.Union(overdue.Minus(m.OnlinePeers())).Intersect(m.st.Gen.Members)
	for _, id := range accused.Minus(m.slowNodes()).IDs() {
		s := mtm.Slowness{Node: id, Symptom: mtm.SlowOverdue, Millis: accusedMillis}
		if outvoted.Has(id) {
			s.Symptom = mtm.SlowOutvoted
		}
		if m.MayExclude(mtm.Nodes(id)) {
			m.slow = append(m.slow, s)
		}
	}
}

// floorOf is the delay from which on a node counts as slow. A busy node is not held to the pace of idle ones, since its clients would only
// take their load to the next node. If that has just happened, the next node must be far slower than the last one was.
func (m *Machine) floorOf(p mtm.Pace) uint64 {
	switch {
	case p.Busy && m.now < m.busyOut.until:
		return max(loadedFloor*m.cfg.SlowAfter, slowMultiple*m.busyOut.millis)
	case p.Busy, p.Loaded:
		return loadedFloor * m.cfg.SlowAfter
	}
	return m.cfg.SlowAfter
}

// busyOut is the last exclusion of a node that was slow while it was busy.
type busyOut struct{ millis, until uint64 }

// Overloaded is the measurement by which this node would be slow if it were not busy. Its Node is 0 if there is none.
func (m *Machine) Overloaded() mtm.Slowness {
	p := m.pace
	if !p.Busy || p.Loaded || !p.Measured || m.slowNodes().Has(m.cfg.ID) {
		return mtm.Slowness{}
	}
	others, beyond := m.beyondFloor(m.cfg.ID, p.Usual, m.cfg.SlowAfter)
	if !beyond {
		return mtm.Slowness{}
	}
	return mtm.Slowness{Node: m.cfg.ID, Symptom: p.Symptom, Millis: p.Usual, Others: others}
}

// Blocked are the members on which other nodes' transactions have lately waited for locks.
func (m *Machine) Blocked() mtm.NodeSet {
	return m.membersWith(func(p mtm.Pace) bool { return p.Blocked })
}

// Slotless are the members that have no replication slot, and so take no writes.
func (m *Machine) Slotless() mtm.NodeSet {
	return m.membersWith(func(p mtm.Pace) bool { return p.NoSlot })
}

func (m *Machine) membersWith(holds func(mtm.Pace) bool) (nodes mtm.NodeSet) {
	for _, id := range m.st.Gen.Members.IDs() {
		if holds(m.paceOf(id)) {
			nodes = nodes.With(id)
		}
	}
	return nodes
}
