package generations

import "mtm"

// This file keeps an unsteady node from disturbing the others again and again. Each member counts how often it has lost a node, and its
// heartbeats tell that node how long to stay out. No rule of safety depends on this, and nothing of it is stored.

const (
	maxLosses    = 7      // the second costs Config.Rejoin, and each further one twice as much
	slowLosses   = 4      // an exclusion for being slow counts as at least so many: it took seconds to find out
	forgiveEvery = 30_000 // milliseconds as a member, for one loss
	shakyFor     = 3000   // milliseconds after a link has failed, or nearly
	turnRejoins  = 6      // times Config.Rejoin, between the returns of two slow nodes; less than a relapse costs, so that each gets its turn
)

// probation is what a member holds against a peer.
type probation struct {
	losses   uint64
	joined   uint64       // when it last became a member
	needs    uint64       // milliseconds for which it must be stable
	stable   uint64       // since when it is
	slow     mtm.Slowness // for which it was excluded
	turnAt   uint64       // before this time it stays out because of another slow node
	planned  bool         // its last heartbeat said that it leaves
	shakyEnd uint64
}

// shaky reports whether the link to the peer has just failed, or the peer has just returned after several losses.
func (b probation) shaky(now uint64) bool {
	return now < b.shakyEnd || b.losses > 1 && now < b.joined+b.losses*shakyFor
}

// countLosses is called as this node moves from its generation to g.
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
	m.takeTurns(wereOutAsSlow)
}

// lostAsSlow notes why a peer is excluded. A return that took too long was found out at once, so it counts as an ordinary loss.
func (m *Machine) lostAsSlow(p *peer) {
	b := &p.probation
	if b.slow = p.slow; p.slow.Symptom != mtm.SlowOverdue {
		b.losses = max(b.losses, slowLosses)
	}
	if p.beat.Pace.Busy {
		m.busyOut = busyOut{millis: p.slow.Millis, until: m.now + busyMemory}
	}
}

// outAsSlow are the nodes that were excluded for being slow, and have not returned.
func (m *Machine) outAsSlow() (nodes mtm.NodeSet) {
	for id, p := range m.peers {
		if p.probation.slow.Node != 0 {
			nodes = nodes.With(id)
		}
	}
	return nodes
}

// takeTurns delays the nodes that stay out as slow, if another slow node has just left or returned. Only commits reveal some faults, so each
// return can cost the clients seconds. Two such returns in a row would break S11.
func (m *Machine) takeTurns(wereOut mtm.NodeSet) {
	if areOut := m.outAsSlow(); areOut != wereOut {
		for _, id := range areOut.Intersect(wereOut).IDs() {
			m.peers[id].probation.turnAt = m.now + turnRejoins*m.cfg.Rejoin
		}
	}
}

// watchAbsent restarts the time of those that are not stable.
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
	return beyond
}

// linksAll reports whether a node and all members see each other.
func (m *Machine) linksAll(id mtm.NodeID) bool {
	all := m.st.Gen.Members.With(id)
	return m.Connected().Contains(all) && m.allSeeEachOther(all.With(m.cfg.ID))
}

// stayOut is Heartbeat.StayOut for a peer.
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
		return 0 // the majority needs it
	}
	return until - m.now
}

// keptOut is for how long the members still keep this node out.
func (m *Machine) keptOut() (millis uint64) {
	for _, id := range m.Connected().Intersect(m.st.Gen.Members).Without(m.cfg.ID).IDs() {
		if p := m.peers[id]; p.hasBeaten {
			millis = max(millis, p.beat.StayOut)
		}
	}
	return millis
}

// displaces reports whether this node, which is no member, would join in place of one that the others have not lost.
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

// Absent lists the nodes that this one keeps out, or itself if it is kept out.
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

// steadiest is Clique, but gives up no member for a node that is none, nor a steady node for one whose link has just failed.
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
