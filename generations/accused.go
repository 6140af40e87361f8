package generations

import "mtm"

// This file handles two special cases in excluding slow members. A member that cannot apply rows, or is late to catch up, is excluded on a single
// node's report, without latency samples. A member under heavy load gets a higher threshold for slowness.

const (
	// busyMemory is how many milliseconds the cluster remembers that it excluded a node that was slow under its clients' load. Meanwhile the next
	// such node must be far slower to be excluded, since the load has probably just moved there.
	busyMemory = 600_000
	// accusedMillis is the nominal delay reported for a member that cannot apply rows, or is late to catch up after rejoining. Commits have waited
	// for it at least that long.
	accusedMillis = 1000
)

// addAccusedMembers marks as slow each member that some member reports as outvoted (it cannot apply rows) or overdue (it is late to catch up). It
// skips a member whose exclusion would leave no majority. All nodes go by ascending node ID, so they agree on which members stay.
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

// floorOf returns the delay from which a node with measurements p counts as slow. The threshold is higher during heavy work, and for a node that
// is busy with clients while the others are idle, since excluding it would only move the load to the next node. If a busy node was excluded
// recently, the next busy node must be far slower than that one was.
func (m *Machine) floorOf(p mtm.Pace) uint64 {
	switch {
	case p.Busy && m.now < m.busyOut.until:
		return max(loadedFloor*m.cfg.SlowAfter, slowMultiple*m.busyOut.millis)
	case p.Busy, p.Loaded:
		return loadedFloor * m.cfg.SlowAfter
	}
	return m.cfg.SlowAfter
}

// busyOut records the last exclusion of a node that was slow while busy with clients: its delay, and until when that is remembered.
type busyOut struct{ millis, until uint64 }

// Overloaded returns the measurement by which this node would count as slow if its clients' load did not excuse it. The result's Node is 0 if
// there is no such measurement.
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

// Blocked returns the members on which other nodes' transactions have recently waited for locks.
func (m *Machine) Blocked() mtm.NodeSet {
	return m.membersWith(func(p mtm.Pace) bool { return p.Blocked })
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
