package generations

import "mtm/internal/mtm"

// A node is normally excluded as slow by its latency samples. This file handles two special cases. An accused member is excluded on the report of one
// member whose commits it holds up. A loaded or busy member gets a higher floor.

const (
	// busyMemory is how many milliseconds the cluster remembers that it excluded a busy node as slow. Meanwhile the next busy node stays a member
	// until it is far slower than that one was, since the load has probably just moved there.
	busyMemory = 600_000
	// accusedMillis is the nominal latency of an accused member, which is excluded like a slow one, but has no measured latency to show or rank it
	// by. Commits have waited for it at least this long.
	accusedMillis = 1000
)

// addAccusedMembers marks each accused member for exclusion. It skips one whose exclusion would leave no majority. All nodes go by ascending node ID,
// so they agree on who stays.
func (m *Machine) addAccusedMembers() {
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

// floorOf returns the floor, in milliseconds, of the node with pace p. A loaded node has a higher floor. So has a busy one, since excluding it would
// only move the load to the next node. If a busy node was excluded recently, the next must be far slower than that one was.
func (m *Machine) floorOf(p mtm.Pace) uint64 {
	switch {
	case p.Busy && m.now < m.busyOut.until:
		return max(loadedFloor*m.cfg.SlowAfter, slowMultiple*m.busyOut.millis)
	case p.Busy, p.Loaded:
		return loadedFloor * m.cfg.SlowAfter
	}
	return m.cfg.SlowAfter
}

// busyOut remembers the last busy node that was excluded as slow: its latency in milliseconds, and until when that is remembered. Its load has
// probably moved to another node, which must be far slower to be excluded too.
type busyOut struct{ millis, until uint64 }

// Overloaded returns this node's latency and its symptom, for a warning to the operator, if the node would be excluded as slow were it not busy.
// Otherwise the result's Node is 0.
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

// Blocked returns the members on which other nodes' transactions have recently waited for locks. They are not excluded for voting late.
func (m *Machine) Blocked() mtm.NodeSet {
	return m.membersWith(func(p mtm.Pace) bool { return p.Blocked })
}

// InUserCode returns the members on which other nodes' transactions have recently spent time in a user's code. They are Blocked too.
func (m *Machine) InUserCode() mtm.NodeSet {
	return m.membersWith(func(p mtm.Pace) bool { return p.UserCode })
}

// Slotless returns the members that have no replication slot, and so take no writes.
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
