package generations

import (
	"slices"

	"mtm"
)

// This file is about members that answer, but slowly. All nodes judge by the same heartbeats, and say whom they suspect. When all healthy
// members suspect one, they elect a generation without it. No rule of safety depends on this, and Connected does not change.

// SlowPolicy says when a slow member is excluded.
type SlowPolicy uint8

// The policies.
const (
	ExcludeByMajority SlowPolicy = iota // if the others are a majority
	ExcludeNever
	ExcludeAlways // also by the referee's grant
)

const (
	slowMultiple = 4    // of the others' Peak. Their Usual would flip at nearly the same time when all are slow, but not quite
	loadedFloor  = 10   // times Config.SlowAfter, for a node with large work
	badLinks     = 2    // so many show at which end the fault is
	suspectFor   = 1000 // milliseconds: a campaign that a suspicion has caused gets the vote
)

// SetPace takes this node's measurements, and judges all nodes again.
func (m *Machine) SetPace(own mtm.Pace) {
	m.pace, m.slow = own, nil
	members := m.st.Gen.Members
	for _, id := range members.IDs() {
		if p := m.paceOf(id); p.Measured {
			if others, beyond := m.beyond(id, p.Usual); beyond {
				m.slow = append(m.slow, mtm.Slowness{Node: id, Symptom: p.Symptom, Millis: p.Usual, Others: others})
			}
		}
	}
	m.hearAccusers()
	m.hearWitnesses(members.Minus(m.slowNodes()))
	for _, s := range m.slow {
		if p := m.peers[s.Node]; p != nil && m.MayExclude(mtm.Nodes(s.Node)) {
			m.pace.Suspects = m.pace.Suspects.With(s.Node)
			p.slow, p.suspected = s, m.now+suspectFor+2*m.Reach()
		}
	}
}

// hearWitnesses judges members by what they say of each other. A bad link makes each of its ends late for the other. So a member whose links
// to two others stall is no witness against them, short of a hang. One that is found slow is none at all, and those
// speak first against whom the fewest do.
func (m *Machine) hearWitnesses(members mtm.NodeSet) {
	var against, stalling, stalled [mtm.MaxNodes + 1]int
	blame := func(witness mtm.Pace, s mtm.Slowness) {
		accused := m.paceOf(s.Node)
		excused := accused.Blocked && s.Symptom == mtm.SlowAnswers || s.Millis < m.floorOf(accused) || witness.Loaded && s.Millis < loadedFloor*m.cfg.SlowAfter
		if accused.Measured && members.Has(s.Node) && !excused {
			m.slow, members = append(m.slow, s), members.Without(s.Node)
		}
	}
	for _, id := range m.st.Gen.Configured.IDs() { // one that a sick witness has put out must keep it from doing so again
		p := m.paceOf(id)
		against[p.Late]++
		against[p.Lagging]++
		if stalling[p.Lagging]++; members.Has(id) && p.LagBy >= m.cfg.SlowAfter {
			if stalled[p.Lagging]++; stalled[p.Lagging] >= badLinks {
				blame(p, mtm.Slowness{Node: p.Lagging, Symptom: mtm.SlowLinks, Millis: p.LagBy})
			}
		}
	}
	ids := members.IDs()
	slices.SortStableFunc(ids, func(a, b mtm.NodeID) int { return against[a] - against[b] })
	for _, id := range ids {
		p := m.paceOf(id)
		ownFault := stalling[id] >= badLinks && m.paceOf(p.Late).Lagging == id && p.LateBy < loadedFloor*m.cfg.SlowAfter
		if members.Has(id) && !ownFault {
			blame(p, mtm.Slowness{Node: p.Late, Symptom: mtm.SlowAnswers, Millis: p.LateBy, Others: p.InTime})
		}
	}
}

// Unanswered is by how many milliseconds a peer's next answer to a heartbeat is overdue. A steady distance adds nothing to that.
func (m *Machine) Unanswered(id mtm.NodeID) uint64 {
	if p := m.peers[id]; p != nil && p.ackedAt != 0 && (p.calledAt != 0 || !p.up) {
		return m.now - min(m.now, max(p.ackedAt+m.cfg.Heartbeat, p.calledAt))
	}
	return 0
}

// Pace is what this node's heartbeats say.
func (m *Machine) Pace() mtm.Pace { return m.pace }

// Slow lists the members that are slow now, whether or not they can be excluded. The caller must not change it.
func (m *Machine) Slow() []mtm.Slowness { return m.slow }

func (m *Machine) slowNodes() (nodes mtm.NodeSet) {
	for _, s := range m.slow {
		nodes = nodes.With(s.Node)
	}
	return nodes
}

// paceOf is what a node says of itself. Its excuses lapse when its heartbeats stop.
func (m *Machine) paceOf(id mtm.NodeID) mtm.Pace {
	switch p := m.peers[id]; {
	case id == m.cfg.ID:
		return m.pace
	case p == nil || !p.hasBeaten:
		return mtm.Pace{}
	case m.mute(p):
		return mtm.Pace{Measured: p.beat.Pace.Measured}
	default:
		return p.beat.Pace
	}
}

// mute reports whether a peer's heartbeats have stopped. With a journal that hangs, it still answers those of others.
func (m *Machine) mute(p *peer) bool { return m.now > p.beatAt+2*m.cfg.Silence }

// Arriving are the members that say that they are not online yet.
func (m *Machine) Arriving() (nodes mtm.NodeSet) {
	for _, id := range m.st.Gen.Members.Minus(m.OnlinePeers()).IDs() {
		if p := m.peers[id]; p != nil && !m.mute(p) {
			nodes = nodes.With(id)
		}
	}
	return nodes
}

// beyond reports whether a delay of a node is beyond both the floor and a multiple of the other members'.
func (m *Machine) beyond(id mtm.NodeID, delay uint64) (others uint64, yes bool) {
	return m.beyondFloor(id, delay, m.floorOf(m.paceOf(id)))
}

func (m *Machine) beyondFloor(id mtm.NodeID, delay, floor uint64) (others uint64, yes bool) {
	if delay < floor {
		return 0, false
	}
	var peaks []uint64
	for _, other := range m.st.Gen.Members.Without(id).IDs() {
		if p := m.paceOf(other); p.Measured {
			peaks = append(peaks, p.Peak)
		}
	}
	return Outlier(delay, peaks, m.st.Gen.Configured.Len()/2+1)
}

// Outlier reports whether delay is a multiple of each of the lowest peaks, of which there are as many as quorum says. It sorts peaks.
func Outlier(delay uint64, peaks []uint64, quorum int) (others uint64, yes bool) {
	if len(peaks) == 0 {
		return 0, false
	}
	slices.Sort(peaks)
	others = peaks[min(quorum, len(peaks))-1]
	return others, delay/slowMultiple >= others
}

// MayExclude reports whether the members that have all commits and are not slow could go on without these nodes, and may.
func (m *Machine) MayExclude(nodes mtm.NodeSet) bool {
	healthy := m.OnlinePeers().Union(m.st.Donors).Intersect(m.Connected()).Minus(m.slowNodes()).Minus(m.Leavers()).Minus(nodes)
	return !m.held && m.cfg.Slow != ExcludeNever && (healthy.IsMajorityOf(m.st.Gen.Configured) || m.cfg.Slow == ExcludeAlways && m.alone(healthy))
}

// suspects reports whether this node would vote all of these out.
func (m *Machine) suspects(nodes mtm.NodeSet) bool {
	return !slices.ContainsFunc(nodes.IDs(), func(id mtm.NodeID) bool { return m.peers[id] == nil || m.now >= m.peers[id].suspected })
}

// convicted is who is to be left out of these members for being slow. That is the slowest whom all the healthy ones suspect, and the first
// of those proposes it. After a failed campaign it is all such: one of them may be too slow to vote.
func (m *Machine) convicted(members mtm.NodeSet) (all mtm.NodeSet) {
	if m.pace.Suspects == 0 {
		return 0
	}
	healthy, worst := members.Minus(m.slowNodes()).IDs(), mtm.Slowness{}
	for _, s := range m.slow {
		if members.Has(s.Node) && !slices.ContainsFunc(healthy, func(id mtm.NodeID) bool { return !m.paceOf(id).Suspects.Has(s.Node) }) {
			if all = all.With(s.Node); s.Millis > worst.Millis {
				worst = s
			}
		}
	}
	switch {
	case all == 0 || !slices.Contains(healthy, m.cfg.ID) || healthy[0] != m.cfg.ID && members == m.st.Gen.Members:
		return 0
	case m.failures == 0:
		return mtm.Nodes(worst.Node)
	}
	return all
}
