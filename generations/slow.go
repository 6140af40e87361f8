package generations

import (
	"slices"

	"mtm/internal/mtm"
)

// This file detects members that answer, but slowly. Each node's heartbeats carry its pace, with its suspects: the members that it finds slow. When
// all healthy members suspect one, they elect a generation without it, though it stays connected. No safety rule depends on this.

// SlowPolicy says when a slow member is excluded.
type SlowPolicy uint8

// These values choose whether the cluster excludes a slow member. In a cluster of two nodes, the remaining one is no majority, and needs the
// referee's grant.
const (
	ExcludeByMajority SlowPolicy = iota // ExcludeByMajority excludes a slow member if the remaining members are a majority.
	ExcludeNever
	// ExcludeAlways excludes a slow member even in a cluster of two nodes, with the referee's grant.
	ExcludeAlways
)

const (
	// slowMultiple is how many times the other members' peak latency a node's latency must be to count as slow. The peak is the 85th percentile
	// over time, while the node itself is measured by its 60th. Comparing equal percentiles would not do: when all nodes slow down together, the first
	// one to show it would be excluded.
	slowMultiple = 4
	loadedFloor  = 10 // loadedFloor multiplies the floor (Config.SlowAfter) of a loaded or busy node.
	// badLinks is how many members must report overdue heartbeat answers from one node for that node to be blamed. With a single report, either end
	// of the connection could be at fault.
	badLinks = 2
	// suspectFor is how many milliseconds a member stays this node's suspect, so that this node still votes yes when another then proposes to exclude
	// that member.
	suspectFor = 1000
)

// SetPace stores this node's pace, and re-evaluates which members are slow.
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
	m.addMembersWithoutLogins()
	m.addLateMembers(members.Minus(m.slowNodes()))
	for _, s := range m.slow {
		if p := m.peers[s.Node]; p != nil && m.MayExclude(mtm.Nodes(s.Node)) {
			m.pace.Suspects = m.pace.Suspects.With(s.Node)
			p.slow, p.suspected = s, m.now+suspectFor+2*m.Reach()
		}
	}
}

// addLateMembers marks members as slow because other members report that their answers to commits or heartbeats are late. A bad link makes each of its
// ends look late to the other. So if two nodes get late heartbeat answers from one member, its complaints about them are ignored, unless the delay is
// extreme (loadedFloor). A member that is found slow is not believed at all, so reports are taken first from the least accused members.
func (m *Machine) addLateMembers(members mtm.NodeSet) {
	var against, stalling, stalled [mtm.MaxNodes + 1]int
	blame := func(witness mtm.Pace, s mtm.Slowness) {
		accused := m.paceOf(s.Node)
		excused := accused.Blocked && s.Symptom == mtm.SlowAnswers || s.Millis < m.floorOf(accused) || witness.Loaded && s.Millis < loadedFloor*m.cfg.SlowAfter
		if accused.Measured && members.Has(s.Node) && !excused {
			m.slow, members = append(m.slow, s), members.Without(s.Node)
		}
	}
	// Count the heartbeats that report each node as late; the reports of the most accused nodes are trusted least. Include those from excluded nodes,
	// so that a node with bad links that has got a healthy one excluded cannot do the same to another.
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

// Pace returns the pace that this node sends in its heartbeats.
func (m *Machine) Pace() mtm.Pace { return m.pace }

// Slow lists the members that are slow now, whether or not they can be excluded. The caller must not change it.
func (m *Machine) Slow() []mtm.Slowness { return m.slow }

func (m *Machine) slowNodes() (nodes mtm.NodeSet) {
	for _, s := range m.slow {
		nodes = nodes.With(s.Node)
	}
	return nodes
}

// paceOf returns the pace that node id last sent. If its heartbeats have stopped, all values are cleared but Measured. Otherwise a stale Loaded would
// keep protecting the node from exclusion as slow.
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

// Arriving returns the members that are alive, but by their recent heartbeats not online yet, for example because they are still recovering.
func (m *Machine) Arriving() (nodes mtm.NodeSet) {
	for _, id := range m.st.Gen.Members.Minus(m.OnlinePeers()).IDs() {
		if p := m.peers[id]; p != nil && !m.heartbeatsStopped(p) {
			nodes = nodes.With(id)
		}
	}
	return nodes
}

// beyond reports whether a latency of delay milliseconds makes node id slow enough to be excluded. It must reach the node's floor, and also
// slowMultiple times the other members' peak latency, which is returned as others.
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

// Outlier reports whether one node's latency, delay, is far above that of the other nodes, whose peak latencies are in peaks. It must be at least
// slowMultiple times the quorum-th lowest of them (the highest, if there are fewer), which is returned as others. Outlier sorts peaks in place.
func Outlier(delay uint64, peaks []uint64, quorum int) (others uint64, yes bool) {
	if len(peaks) == 0 {
		return 0, false
	}
	slices.Sort(peaks)
	others = peaks[min(quorum, len(peaks))-1]
	return others, delay/slowMultiple >= others
}

// MayExclude reports whether nodes may be excluded as slow. The policy must allow it, elections must not be held (mtmctl pause), and the remaining
// members that are online or donors, and not slow, must be able to go on without them. One of two nodes that takes no login
// is as good as down, and so needs no ExcludeAlways.
func (m *Machine) MayExclude(nodes mtm.NodeSet) bool {
	healthy := m.OnlinePeers().Union(m.st.Donors).Intersect(m.Connected()).Minus(m.slowNodes()).Minus(m.Leavers()).Minus(nodes)
	failing, settled := m.NoLogin()
	byGrant := m.cfg.Slow == ExcludeAlways || settled && failing == nodes
	return !m.held && m.cfg.Slow != ExcludeNever && (healthy.IsMajorityOf(m.st.Gen.Configured) || byGrant && m.alone(healthy))
}

// suspects reports whether this node currently suspects all of nodes of being slow, and so would vote to exclude them.
func (m *Machine) suspects(nodes mtm.NodeSet) bool {
	return !slices.ContainsFunc(nodes.IDs(), func(id mtm.NodeID) bool { return m.peers[id] == nil || m.now >= m.peers[id].suspected })
}

// convicted returns the nodes that this node should propose to exclude, among those that all healthy members suspect. Normally that is only the
// slowest, and only the healthy member with the lowest ID proposes it. If this node's last campaign has failed, it is all of them, since one may be
// too slow to vote.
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
