package generations

import "mtm"

// This file is about a forced quorum: an operator lets nodes that are no majority begin a new epoch (mtm.Epoch). The state needs
// no record of its own: it follows from the epochs of the last vote and of the generation.
//
//   - F1: a node that has voted for a forced generation is sealed. Until it learns a generation of that epoch, it is online in none,
//     and takes no part in anything.
//   - F2: a node that learns of an epoch that it has not voted for is superseded, for good, whoever is configured there.
//   - F3: an election stays within its epoch, and needs a voter that was online in that epoch.

// Sealed reports whether this node waits for the forced generation that it has voted for (F1).
func (m *Machine) Sealed() bool { return mtm.Epoch(m.st.Vote.Num) > mtm.Epoch(m.st.Gen.Num) }

// Superseded reports whether a quorum was forced without this node (F2).
func (m *Machine) Superseded() bool { return mtm.Epoch(m.st.Vote.Num) < mtm.Epoch(m.st.Gen.Num) }

// Detached reports whether this node is sealed or superseded: it hears nothing but news of a later epoch.
func (m *Machine) Detached() bool { return m.Sealed() || m.Superseded() }

// Epoch is the latest epoch that this node has voted for or learned of.
func (m *Machine) Epoch() uint64 { return mtm.Epoch(max(m.st.Vote.Num, m.st.Gen.Num)) }

// Seal votes for the forced generation g, and reports whether it did. A node votes once per epoch, and never for a node that an
// unfinished attempt left out: transactions may have been decided without its knowledge.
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

// MayForce reports whether this node is sealed, and no lease that it gave to a lost node may still run (V3).
func (m *Machine) MayForce() bool { return m.Sealed() && m.leasesOver(m.st.Vote) }

// Force enters the forced generation as its only donor. All its members must be sealed for it.
func (m *Machine) Force() {
	if m.MayForce() {
		m.learn(m.st.Vote, mtm.Nodes(m.cfg.ID))
	}
}

// Supersede moves this node to g, if that is of an epoch that it has not voted for (F2).
func (m *Machine) Supersede(g mtm.Generation) {
	if mtm.Epoch(g.Num) > m.Epoch() {
		m.learn(g, 0)
	}
}

// isHearsay reports whether b names a generation of this node's forced epoch without its donors, as a superseded node does. To learn
// it that way could leave the generation without a donor.
func (m *Machine) isHearsay(b mtm.Heartbeat) bool {
	return b.Donors == 0 && m.Epoch() > 0 && mtm.Epoch(b.Gen.Num) == m.Epoch()
}

// learnDetached moves a detached node on. Only another kept node can tell a sealed one who the donors are.
func (m *Machine) learnDetached(from mtm.NodeID, g mtm.Generation, donors mtm.NodeSet) {
	if m.Supersede(g); m.Sealed() && mtm.Epoch(g.Num) == m.Epoch() && m.st.Vote.Members.Has(from) && donors != 0 {
		m.learn(g, donors)
	}
}

// receiveDetached is Receive for a node that is sealed or superseded. It answers nothing.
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

// announced is whom this node's heartbeats claim to hear. A detached node claims only those that it will go on with, so that the
// others exclude it.
func (m *Machine) announced() mtm.NodeSet {
	switch {
	case m.Superseded():
		return mtm.Nodes(m.cfg.ID)
	case m.Sealed():
		return m.Connected().Intersect(m.st.Vote.Members)
	}
	return m.Connected()
}

// mayVote reports whether the epoch allows a vote for g (F3). The donor of a forced generation becomes online first: after a later
// vote it could not (V4), and nobody would ever be online in the epoch.
func (m *Machine) mayVote(g mtm.Generation) bool {
	epoch := mtm.Epoch(m.st.Gen.Num)
	return mtm.Epoch(g.Num) == epoch && (!m.IsDonor() || mtm.Epoch(m.st.LastOnline) == epoch)
}

// hasDonor reports whether a voter knows how the forced quorum ended the transactions of earlier epochs (F3).
func (m *Machine) hasDonor(c *campaign) bool {
	for id, lastOnline := range c.votes {
		if c.gen.Members.Has(id) && mtm.Epoch(lastOnline) == mtm.Epoch(c.gen.Num) {
			return true
		}
	}
	return m.cfg.AnyEpoch
}

// tellEpoch keeps the referee from granting anything to a node of an earlier epoch, and lets a node that goes on alone find out that
// it is such a node. Each is asked once a second: the referee may be away, or may have lost its disk.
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

// heardEpoch takes in the floor of the referee's answer, and reports whether that is of a later epoch. Only a node that goes on alone
// concludes that it is superseded, since this referee granted it that. Any other may belong to a new cluster with an old referee; it
// gets no grant.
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

// enterEpoch takes the word of one node that it is online in a later epoch than the referee knows, and reports whether r is that.
// An earlier grant is void, and the floor refuses all who were online before.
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
