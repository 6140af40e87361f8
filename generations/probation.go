package generations

import "mtm/internal/mtm"

// This file keeps a flapping node from disturbing the others again and again. Each member counts a peer's losses: the times that the peer has dropped
// out of the generation. Its heartbeats tell an excluded peer how long it is kept out, that is, must wait before rejoining. No safety rule depends on
// this state, and none of it is persisted.

const (
	// maxLosses caps a node's losses, and so the time for which it is kept out. That is Config.Rejoin after the second loss, and doubles with each
	// further one.
	maxLosses = 7
	// slowLosses is how many losses a node is charged with, at least, when it is excluded as slow. Slowness is penalized more than a crash because it
	// takes seconds to detect.
	slowLosses = 4
	// forgiveEvery is how many milliseconds a node must stay a member for one of its losses to be forgiven.
	forgiveEvery = 30_000
	shakyFor     = 3000 // shakyFor is for how many milliseconds after a peer's link has failed, or nearly failed, elections prefer other nodes.
	// turnRejoins is how long a node that was excluded as slow is kept out after another slow node has left or rejoined, in multiples of
	// Config.Rejoin. It is shorter than the wait of a node that is excluded as slow again, so that two slow nodes take turns.
	turnRejoins = 6
)

// probation is a member's record of a peer's losses, and of when that peer may rejoin.
type probation struct {
	losses uint64
	joined uint64 // joined is when the peer last became a member. The longer it stays one, the more of its losses are forgiven.
	needs  uint64 // needs is how many milliseconds the peer must be stable before it may rejoin.
	// stable is since when the excluded peer has been connected to all members, responsive and not slow. Its wait before rejoining counts from then.
	stable uint64
	slow   mtm.Slowness // slow is the measurement for which the peer was excluded, or zero if it is not out for slowness.
	// turnAt is the time until which this peer, excluded as slow, is kept out because another slow node has just left or returned. Each such return
	// may stall commits for seconds, so slow nodes return one at a time.
	turnAt uint64
	// planned is true if the peer's last heartbeat announced that it is leaving on purpose. Its exclusion is then no loss.
	planned  bool
	shakyEnd uint64
}

// shaky reports whether the peer counts as unstable, so that elections prefer other nodes: its link has just failed, or it has just rejoined after
// several losses.
func (b probation) shaky(now uint64) bool {
	return now < b.shakyEnd || b.losses > 1 && now < b.joined+b.losses*shakyFor
}

// countLosses updates each peer's losses, and how long it is kept out, as this node moves from its generation to g.
func (m *Machine) countLosses(g mtm.Generation) {
	was, wereOutAsSlow := m.st.Gen.Members, m.outAsSlow()
	for id, p := range m.peers {
		switch b := &p.probation; {
		case !g.Configured.Has(id) || !g.Members.Has(m.cfg.ID):
			*b = probation{}
		case g.Members.Has(id) && !was.Has(id):
			b.joined, b.needs, b.slow, b.turnAt = m.now, 0, mtm.Slowness{}, 0
		case !g.Members.Has(id) && was.Has(id) && was.Has(m.cfg.ID):
			if b.losses -= min(b.losses, (m.now-b.joined)/forgiveEvery); b.planned {
				break
			}
			b.losses, b.stable = min(b.losses+1, maxLosses), m.now
			if m.now < p.suspected {
				m.lostAsSlow(p)
			}
			if b.losses > 1 {
				b.needs = m.cfg.Rejoin << (b.losses - 2)
			}
		}
		p.suspected = 0
	}
	m.slow, m.pace.Suspects = nil, 0
	m.staggerReturns(wereOutAsSlow)
}

// lostAsSlow records that peer p was excluded as slow, and charges it with at least slowLosses. A peer that was only overdue gets an ordinary loss,
// because that is detected at once.
func (m *Machine) lostAsSlow(p *peer) {
	b := &p.probation
	if b.slow = p.slow; p.slow.Symptom != mtm.SlowOverdue {
		b.losses = max(b.losses, slowLosses)
	}
	if p.beat.Pace.Busy {
		m.busyOut = busyOut{millis: p.slow.Millis, until: m.now + busyMemory}
	}
}

// outAsSlow returns the nodes that were excluded for being slow, and have not returned.
func (m *Machine) outAsSlow() (nodes mtm.NodeSet) {
	for id, p := range m.peers {
		if p.probation.slow.Node != 0 {
			nodes = nodes.With(id)
		}
	}
	return nodes
}

// staggerReturns keeps the nodes that were excluded as slow out for a while longer (turnRejoins), if another slow node has just left or returned. Some
// faults, such as a lossy link, show only under commits, so each return can stall clients for seconds. Two returns in a row would break the guarantee
// that a healthy majority keeps half its commit rate (S11).
func (m *Machine) staggerReturns(wereOut mtm.NodeSet) {
	if areOut := m.outAsSlow(); areOut != wereOut {
		for _, id := range areOut.Intersect(wereOut).IDs() {
			m.peers[id].probation.turnAt = m.now + turnRejoins*m.cfg.Rejoin
		}
	}
}

// watchAbsent watches the peers that are kept out until they have been stable for some time. It restarts that time for a peer that lacks a link to a
// member, still reports a latency far above the members', or has not been heard recently.
func (m *Machine) watchAbsent() {
	for id, p := range m.peers {
		if b := &p.probation; b.needs != 0 && (!m.linksAll(id) || m.stillSlow(id) || m.now-p.heard > m.cfg.Silence/2) {
			b.stable = m.now
		}
	}
}

func (m *Machine) stillSlow(id mtm.NodeID) bool {
	if m.peers[id].probation.slow.Node == 0 {
		return false
	}
	_, beyond := m.beyond(id, m.paceOf(id).Peak)
	return beyond || m.paceOf(id).NoLogin
}

// linksAll reports whether node id and all members are connected to each other.
func (m *Machine) linksAll(id mtm.NodeID) bool {
	all := m.st.Gen.Members.With(id)
	return m.Connected().Contains(all) && m.allSeeEachOther(all.With(m.cfg.ID))
}

// stayOut returns for how many more milliseconds this node keeps the excluded peer id out (Heartbeat.StayOut), or 0 if it does not.
func (m *Machine) stayOut(id mtm.NodeID) uint64 {
	g, b := m.st.Gen, m.peers[id].probation
	until := max(b.stable+b.needs, b.turnAt)
	if m.now >= until || g.Members.Has(id) || !m.Online() && !m.IsDonor() {
		return 0
	}
	healthy := m.cliqueOf(g.Members).Minus(m.Leavers())
	if !m.stillSlow(id) {
		healthy = healthy.Minus(m.slowNodes())
	}
	if healthy != g.Members && !healthy.IsMajorityOf(g.Configured) {
		return 0 // The healthy members are not a majority without the peer, so it may rejoin at once.
	}
	return until - m.now
}

// keptOut returns for how many more milliseconds this node is kept out, by the members' latest heartbeats.
func (m *Machine) keptOut() (millis uint64) {
	for _, id := range m.Connected().Intersect(m.st.Gen.Members).Without(m.cfg.ID).IDs() {
		if p := m.peers[id]; p.hasBeaten {
			millis = max(millis, p.beat.StayOut)
		}
	}
	return millis
}

// displaces reports whether the generation that this excluded node would propose in order to rejoin omits a current member to which the other members
// are still connected. That happens if only this node cannot reach that member. It must then not push that member out.
func (m *Machine) displaces(members mtm.NodeSet) bool {
	g := m.st.Gen
	stay := members.Without(m.cfg.ID)
	for _, id := range stay.IDs() {
		if !m.peers[id].beat.Connected.Contains(g.Members) {
			return false
		}
	}
	return stay != 0 && stay != g.Members
}

// Absent lists the excluded nodes that may not rejoin yet: the peers that this node keeps out, and this node if the members keep it out.
func (m *Machine) Absent() (list []mtm.Absence) {
	for _, id := range m.st.Gen.Configured.Minus(m.st.Gen.Members).IDs() {
		a := mtm.Absence{Node: id}
		if id == m.cfg.ID {
			a.Millis = m.keptOut()
		} else {
			a.Millis, a.Slow = m.stayOut(id), m.peers[id].probation.slow
		}
		if a.Millis > 0 {
			list = append(list, a)
		}
	}
	return list
}

// steadiest picks the nodes to propose as members: a largest clique in links. It drops no member in favor of a non-member, and no stable node in
// favor of a shaky one. It modifies links.
func (m *Machine) steadiest(links map[mtm.NodeID]mtm.NodeSet) mtm.NodeSet {
	if members := m.st.Gen.Members; members.Has(m.cfg.ID) && m.linksAll(m.cfg.ID) {
		for id := range links {
			if !m.linksAll(id) {
				delete(links, id)
			}
		}
	}
	best, all := Clique(links), len(links)
	for id, p := range m.peers {
		if p.probation.shaky(m.now) || m.now-p.heard > m.cfg.Silence/4 {
			delete(links, id)
		}
	}
	if len(links) < all {
		if steady := Clique(links); steady.Len() == best.Len() {
			return steady
		}
	}
	return best
}
