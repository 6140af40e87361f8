package generations

import "mtm"

// This file implements a forced quorum: an operator lets nodes that are not a majority begin a new epoch, a new range of generation numbers
// (mtm.Epoch). The state needs no journal record of its own: it follows from the epochs of the last vote and of the generation.
//
//   - F1: a node that has voted for a forced generation is sealed. Until it learns a generation of that epoch, it is not online, and takes no
//     part in commits, recovery or elections.
//   - F2: a node that learns of an epoch that it has not voted for is superseded: it is dropped for good, even if its ID is configured there.
//   - F3: an election stays within its epoch, and needs a voter that was online in that epoch.

// Sealed reports whether this node has voted for a forced generation, and has not entered it yet (F1).
func (m *Machine) Sealed() bool { return mtm.Epoch(m.st.Vote.Num) > mtm.Epoch(m.st.Gen.Num) }

// Superseded reports whether a quorum was forced without this node (F2).
func (m *Machine) Superseded() bool { return mtm.Epoch(m.st.Vote.Num) < mtm.Epoch(m.st.Gen.Num) }

// Detached reports whether this node waits for a forced generation (is sealed) or was left out of one (is superseded). A detached node ignores
// all messages but those that announce a later epoch.
func (m *Machine) Detached() bool { return m.Sealed() || m.Superseded() }

// Epoch is the latest epoch that this node has voted for or learned of.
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

// Force enters the forced generation, with this node as its only donor. All members of that generation must have voted for it with Seal.
func (m *Machine) Force() {
	if m.MayForce() {
		m.learn(m.st.Vote, mtm.Nodes(m.cfg.ID))
	}
}

// Supersede drops this node for good by moving it to g, if g is of a forced epoch that this node has not voted for (F2).
func (m *Machine) Supersede(g mtm.Generation) {
	if mtm.Epoch(g.Num) > m.Epoch() {
		m.learn(g, 0)
	}
}

// isHearsay reports whether heartbeat b names a generation of this node's forced epoch but not its donors, as the heartbeats of a superseded node
// do. Adopting a generation from such a heartbeat could leave it without a donor.
func (m *Machine) isHearsay(b mtm.Heartbeat) bool {
	return b.Donors == 0 && m.Epoch() > 0 && mtm.Epoch(b.Gen.Num) == m.Epoch()
}

// learnDetached handles news of generation g on a sealed or superseded node. A later epoch supersedes the node. A sealed node enters g only if
// the sender is another kept node, and names g's donors.
func (m *Machine) learnDetached(from mtm.NodeID, g mtm.Generation, donors mtm.NodeSet) {
	if m.Supersede(g); m.Sealed() && mtm.Epoch(g.Num) == m.Epoch() && m.st.Vote.Members.Has(from) && donors != 0 {
		m.learn(g, donors)
	}
}

// receiveDetached handles a message in place of Receive while this node is sealed or superseded by a forced quorum. It sends no answers, and
// reports whether the message was meant for this package.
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

// announced returns the nodes that this node's heartbeats report as connected. A sealed node reports only the kept nodes of its forced quorum,
// and a superseded node only itself, so that the other nodes exclude it.
func (m *Machine) announced() mtm.NodeSet {
	switch {
	case m.Superseded():
		return mtm.Nodes(m.cfg.ID)
	case m.Sealed():
		return m.Connected().Intersect(m.st.Vote.Members)
	}
	return m.Connected()
}

// mayVote reports whether the rules of forced quorums allow a vote for g, which must be in this node's epoch (F3). The donor of a forced
// generation must become online before it votes: after a later vote it could not (V4), and no node would ever be online in the epoch.
func (m *Machine) mayVote(g mtm.Generation) bool {
	epoch := mtm.Epoch(m.st.Gen.Num)
	return mtm.Epoch(g.Num) == epoch && (!m.IsDonor() || mtm.Epoch(m.st.LastOnline) == epoch)
}

// hasDonor reports whether a voter of campaign c was online in c's epoch, and so knows how a forced quorum ended earlier transactions (F3).
func (m *Machine) hasDonor(c *campaign) bool {
	for id, lastOnline := range c.votes {
		if c.gen.Members.Has(id) && mtm.Epoch(lastOnline) == mtm.Epoch(c.gen.Num) {
			return true
		}
	}
	return m.cfg.AnyEpoch
}

// tellEpoch keeps the referee and this node informed of forced quorums. The only node of a forced epoch reports that epoch, so that the referee
// grants nothing to a node of an earlier one. A node that runs alone under a grant asks whether it was superseded. Both repeat once a second,
// because the referee may be down, or may have lost its disk.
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

// heardEpoch reports whether the referee's answer shows a later epoch than this node's, which means that a quorum was forced. Only a node that
// runs alone under this referee's grant concludes that it is superseded. Any other node may belong to a new cluster that reuses an old referee;
// it merely gets no grant.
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

// enterEpoch reports whether r is a single node's report that it is online after a forced quorum. If the epoch is new to the referee, enterEpoch
// voids any grant, and raises the floor so that nodes of earlier epochs are refused.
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
