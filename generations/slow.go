package generations

import (
	"slices"

	"mtm"
)

// This file detects members that answer, but slowly. All nodes evaluate the same heartbeats, and announce which members they suspect. When all
// healthy members suspect one, they elect a generation without it. No safety rule depends on this, and Connected does not change.

// SlowPolicy says when a slow member is excluded.
type SlowPolicy uint8

// These values choose whether the cluster excludes a member that delays commits, and whether it may rely on the referee to do so.
const (
	ExcludeByMajority SlowPolicy = iota // ExcludeByMajority excludes a slow member if the remaining members are a majority.
	ExcludeNever
	// ExcludeAlways excludes a slow member even in a cluster of two nodes, where the remaining node needs the referee's permission to go on alone.
	ExcludeAlways
)

const (
	// slowMultiple is how many times the other members' peak delay a node's delay must be to count as slow. The peak is what they reach 15 % of the
	// time. Their usual delay (40 % of the time) would not do: when all nodes slow down together, it rises at slightly different times on each.
	slowMultiple = 4
	loadedFloor  = 10 // loadedFloor is the slowness threshold for a node with heavy work, in multiples of Config.SlowAfter.
	badLinks     = 2  // badLinks is how many links to one node must stall for the fault to be attributed to that node.
	// suspectFor is how many milliseconds a suspicion of slowness lasts, so that the campaign that it causes still gets this node's vote.
	suspectFor = 1000
)

// SetPace stores this node's latency measurements, and re-evaluates which members are slow.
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
	m.addAccusedMembers()
	m.addLateMembers(members.Minus(m.slowNodes()))
	for _, s := range m.slow {
		if p := m.peers[s.Node]; p != nil && m.MayExclude(mtm.Nodes(s.Node)) {
			m.pace.Suspects = m.pace.Suspects.With(s.Node)
			p.slow, p.suspected = s, m.now+suspectFor+2*m.Reach()
		}
	}
}

// addLateMembers marks members as slow by what the other members report about them. A bad link makes each of its ends look late to the other. So
// the report of a member whose links to two others stall is ignored against those two, unless the delay amounts to a hang. A member that is found
// slow is not believed at all, and the members with the fewest reports against them are heard first.
func (m *Machine) addLateMembers(members mtm.NodeSet) {
	var against, stalling, stalled [mtm.MaxNodes + 1]int
	blame := func(witness mtm.Pace, s mtm.Slowness) {
		accused := m.paceOf(s.Node)
		excused := accused.Blocked && s.Symptom == mtm.SlowAnswers || s.Millis < m.floorOf(accused) || witness.Loaded && s.Millis < loadedFloor*m.cfg.SlowAfter
		if accused.Measured && members.Has(s.Node) && !excused {
			m.slow, members = append(m.slow, s), members.Without(s.Node)
		}
	}
	// Count the reports of excluded nodes too: one that was excluded on a faulty node's report must keep that from happening again.
	for _, id := range m.st.Gen.Configured.IDs() {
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

// Unanswered returns by how many milliseconds a peer's next answer to a heartbeat is overdue. A constant network latency adds
// nothing to the result.
func (m *Machine) Unanswered(id mtm.NodeID) uint64 {
	if p := m.peers[id]; p != nil && p.ackedAt != 0 && (p.calledAt != 0 || !p.up) {
		return m.now - min(m.now, max(p.ackedAt+m.cfg.Heartbeat, p.calledAt))
	}
	return 0
}

// Pace returns the latency measurements that this node sends in its heartbeats.
func (m *Machine) Pace() mtm.Pace { return m.pace }

// Slow lists the members that are slow now, whether or not they can be excluded. The caller must not change it.
func (m *Machine) Slow() []mtm.Slowness { return m.slow }

func (m *Machine) slowNodes() (nodes mtm.NodeSet) {
	for _, s := range m.slow {
		nodes = nodes.With(s.Node)
	}
	return nodes
}

// paceOf returns the latency measurements that node id last reported. If its heartbeats have stopped, only the fact that it takes measurements is
// kept, so that an old report of heavy work no longer excuses its delays.
func (m *Machine) paceOf(id mtm.NodeID) mtm.Pace {
	switch p := m.peers[id]; {
	case id == m.cfg.ID:
		return m.pace
	case p == nil || !p.hasBeaten:
		return mtm.Pace{}
	case m.heartbeatsStopped(p):
		return mtm.Pace{Measured: p.beat.Pace.Measured}
	default:
		return p.beat.Pace
	}
}

// heartbeatsStopped reports whether a peer has sent no heartbeat for twice Config.Silence. A peer whose journal hangs stops sending heartbeats,
// but still answers those of others.
func (m *Machine) heartbeatsStopped(p *peer) bool { return m.now > p.beatAt+2*m.cfg.Silence }

// Arriving returns the members whose recent heartbeats say that they are not online in this generation yet.
func (m *Machine) Arriving() (nodes mtm.NodeSet) {
	for _, id := range m.st.Gen.Members.Minus(m.OnlinePeers()).IDs() {
		if p := m.peers[id]; p != nil && !m.heartbeatsStopped(p) {
			nodes = nodes.With(id)
		}
	}
	return nodes
}

// beyond reports whether delay makes node id slow: it reaches both the node's threshold and slowMultiple times the other members' peak delay,
// which is returned as others.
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

// Outlier reports whether delay is at least slowMultiple times each of the quorum lowest values in peaks, the highest of which it returns as
// others. It sorts peaks in place.
func Outlier(delay uint64, peaks []uint64, quorum int) (others uint64, yes bool) {
	if len(peaks) == 0 {
		return 0, false
	}
	slices.Sort(peaks)
	others = peaks[min(quorum, len(peaks))-1]
	return others, delay/slowMultiple >= others
}

// MayExclude reports whether nodes may be excluded for slowness: the policy allows it, elections are not on hold, and the remaining members that
// have all commits and are not slow could go on without them.
func (m *Machine) MayExclude(nodes mtm.NodeSet) bool {
	healthy := m.OnlinePeers().Union(m.st.Donors).Intersect(m.Connected()).Minus(m.slowNodes()).Minus(m.Leavers()).Minus(nodes)
	return !m.held && m.cfg.Slow != ExcludeNever && (healthy.IsMajorityOf(m.st.Gen.Configured) || m.cfg.Slow == ExcludeAlways && m.alone(healthy))
}

// suspects reports whether this node currently suspects all of nodes of being slow, and so would vote to exclude them.
func (m *Machine) suspects(nodes mtm.NodeSet) bool {
	return !slices.ContainsFunc(nodes.IDs(), func(id mtm.NodeID) bool { return m.peers[id] == nil || m.now >= m.peers[id].suspected })
}

// convicted returns the nodes that this node should propose to exclude from members for slowness. That is the slowest node that all healthy
// members suspect, and the healthy member with the lowest ID proposes it. After a failed campaign it is all nodes that they suspect, since one of
// those may be too slow to vote.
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
