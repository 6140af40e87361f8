package generations

import "mtm"

// This file implements a forced quorum: an operator lets nodes that are not a majority begin a new epoch, a new range of generation numbers
// (mtm.Epoch). The state needs no journal record of its own: it follows from the epochs of the last vote and of the generation.
//
//   - F1: a node that has voted for a forced generation is sealed. Until it learns a generation of that epoch, it is not online, and takes no
//     part in commits, recovery or elections.
//   - F2: a node that learns of an epoch that it has not voted for is superseded: it is dropped for good, even if its ID is configured there.
//   - F3: an election stays within its epoch, and needs a voter that was online in that epoch.

// Sealed reports whether this node is in the middle of a forced quorum, by which an operator lets a minority continue: it has voted for the forced
// generation, and has not entered it yet (F1).
func (m *Machine) Sealed() bool { return mtm.Epoch(m.st.Vote.Num) > mtm.Epoch(m.st.Gen.Num) }

// Superseded reports whether an operator has forced other nodes to continue as the cluster without this node, which is then dropped for good (F2).
func (m *Machine) Superseded() bool { return mtm.Epoch(m.st.Vote.Num) < mtm.Epoch(m.st.Gen.Num) }

// Detached reports whether this node waits for a forced generation (is sealed) or was left out of one (is superseded). A detached node ignores
// all messages but those that announce a later epoch.
func (m *Machine) Detached() bool { return m.Sealed() || m.Superseded() }

// Epoch returns the latest epoch that this node has voted for or learned of. An epoch is a range of generation numbers, and a new one begins each
// time that an operator forces a quorum.
func (m *Machine) Epoch() uint64 { return mtm.Epoch(max(m.st.Vote.Num, m.st.Gen.Num)) }

// Seal votes for the forced generation g, and reports whether it did. A node votes once per epoch. It refuses if g includes a node that an
// unfinished earlier attempt left out, because transactions may have been decided without that node's knowledge.
func (m *Machine) Seal(g mtm.Generation) bool {
	switch {
	case g.Num != mtm.FirstOfEpoch(mtm.Epoch(g.Num)) || mtm.Epoch(g.Num) <= m.Epoch():
		return false
	case g.Members != g.Configured || !g.Members.Has(m.cfg.ID) || m.Superseded():
		return false
	case m.Sealed() && !m.st.Vote.Members.Contains(g.Members):
		return false
	}
	m.st.Vote, m.campaign, m.dropping = g, nil, 0
	clear(m.asked)
	m.persist()
	return true
}

// MayForce reports whether this node has voted for a forced generation, and all read leases that it granted to lost nodes have expired (V3).
func (m *Machine) MayForce() bool { return m.Sealed() && m.leasesOver(m.st.Vote) }

// Force enters the generation that an operator has forced, with this node as the only one that the others may recover from (the donor). All members
// of that generation must have voted for it with Seal.
func (m *Machine) Force() {
	if m.MayForce() {
		m.learn(m.st.Vote, mtm.Nodes(m.cfg.ID))
	}
}

// Supersede drops this node from the cluster for good, by moving it to generation g, if g stems from a quorum that an operator has forced
// without this node's vote (F2).
func (m *Machine) Supersede(g mtm.Generation) {
	if mtm.Epoch(g.Num) > m.Epoch() {
		m.learn(g, 0)
	}
}

// isHearsay reports whether heartbeat b names a generation that follows this node's forced quorum, but not the nodes to recover from (its donors). A
// node that the forced quorum left out sends such heartbeats. Adopting the generation from one could leave it without a donor.
func (m *Machine) isHearsay(b mtm.Heartbeat) bool {
	return b.Donors == 0 && m.Epoch() > 0 && mtm.Epoch(b.Gen.Num) == m.Epoch()
}

// learnDetached handles news of generation g on a node that waits for a forced generation, or was left out of one. If g stems from a later
// forced quorum, the node is dropped for good. A waiting node enters g only if the sender belongs to the same forced quorum, and names the nodes
// to recover from (donors).
func (m *Machine) learnDetached(from mtm.NodeID, g mtm.Generation, donors mtm.NodeSet) {
	if m.Supersede(g); m.Sealed() && mtm.Epoch(g.Num) == m.Epoch() && m.st.Vote.Members.Has(from) && donors != 0 {
		m.learn(g, donors)
	}
}

// receiveDetached handles a message in place of Receive while this node waits for a generation that an operator has forced, or was left out of one.
// It only learns of new generations, sends no answers, and reports whether the message was meant for this package.
func (m *Machine) receiveDetached(from mtm.NodeID, p *peer, b mtm.Body) bool {
	switch b := b.(type) {
	case mtm.Heartbeat:
		p.beat, p.hasBeaten = b, true
		m.learnDetached(from, b.Gen, b.Donors)
	case mtm.Elected:
		m.learnDetached(from, b.Gen, b.Donors)
	case mtm.HeartbeatAck, mtm.Campaign, mtm.CampaignVote:
	default:
		return false
	}
	return true
}

// announced returns the nodes that this node's heartbeats report as connected. While it waits for a forced generation, it reports only that
// generation's members. If a forced quorum has left it out, it reports only itself, so that the other nodes exclude it.
func (m *Machine) announced() mtm.NodeSet {
	switch {
	case m.Superseded():
		return mtm.Nodes(m.cfg.ID)
	case m.Sealed():
		return m.Connected().Intersect(m.st.Vote.Members)
	}
	return m.Connected()
}

// mayVote reports whether the rules of forced quorums allow a vote for generation g. g must be in this node's epoch, the range of generation numbers
// since the last forced quorum (F3). The node from which the others recover (the donor) must become online in the epoch before it votes: after a
// later vote it could not (V4), and no node would ever be online in the epoch.
func (m *Machine) mayVote(g mtm.Generation) bool {
	epoch := mtm.Epoch(m.st.Gen.Num)
	return mtm.Epoch(g.Num) == epoch && (!m.IsDonor() || mtm.Epoch(m.st.LastOnline) == epoch)
}

// hasDonor reports whether some member that has voted in election c has been online since the last forced quorum (in c's epoch), and so knows how
// that quorum ended earlier transactions. The election needs such a voter (F3).
func (m *Machine) hasDonor(c *campaign) bool {
	for id, lastOnline := range c.votes {
		if c.gen.Members.Has(id) && mtm.Epoch(lastOnline) == mtm.Epoch(c.gen.Num) {
			return true
		}
	}
	return m.cfg.AnyEpoch
}

// tellEpoch exchanges news of forced quorums with the referee, which lets one of two nodes run alone. A node that an operator has forced to continue
// alone reports that, so that the referee grants nothing to the node that was left out. A node that runs alone under a grant asks whether it was
// left out. Both repeat once a second, because the referee may be down, or may have lost its disk.
func (m *Machine) tellEpoch() {
	if !m.cfg.Referee || !m.Online() || m.now < m.probe.epoch {
		return
	}
	m.probe.epoch = m.now + refereeEvery
	switch {
	case m.Sole():
		m.ask(mtm.RefereeProbe, 0)
	case m.Epoch() > 0 && m.st.Gen.Configured.Len() == 1:
		m.ask(mtm.RefereeClear, m.st.Gen.Num)
	}
}

// heardEpoch reports whether the referee's answer shows that an operator has forced a quorum that this node does not know of (a later epoch). Only a
// node that runs alone under this referee's grant concludes that it was left out, and is dropped for good. Any other node may belong to a new
// cluster that reuses an old referee; it merely gets no grant.
func (m *Machine) heardEpoch(a mtm.RefereeAnswer) bool {
	epoch := mtm.Epoch(a.Floor)
	if epoch <= mtm.Epoch(m.st.Gen.Num) {
		return false
	}
	if peer := m.st.Gen.Configured.Without(m.cfg.ID); m.Sole() {
		m.Supersede(mtm.Generation{Num: mtm.FirstOfEpoch(epoch), Members: peer, Configured: peer})
	}
	m.probe.at, m.probe.fresh = m.now+refereeEvery, 0
	return true
}

// enterEpoch reports whether r tells the referee that a single node is online after an operator has forced a quorum. If that is news, the referee
// voids any permission to run alone, and from then on refuses generations from before the forced quorum.
func (a *Arbiter) enterEpoch(r mtm.RefereeRequest) bool {
	epoch := mtm.Epoch(r.Gen)
	if r.Kind != mtm.RefereeClear || epoch == 0 || r.Configured != mtm.Nodes(r.Node) {
		return false
	}
	if epoch > mtm.Epoch(a.st.Floor) {
		a.st.Floor, a.st.Holder, a.st.Gen = mtm.FirstOfEpoch(epoch), 0, 0
	}
	return true
}
