package generations

import "mtm/internal/mtm"

// This file implements the forced quorum. Whether a node is sealed or superseded needs no journal record: it follows from the epochs of the node's
// last vote and of its generation.
//
//   - F1: a node that has voted for a forced generation is sealed. Until it learns a generation of that epoch, it is not online, and takes no part
//     in commits, recovery or elections.
//   - F2: a node that learns of an epoch that it has not voted for is superseded: it is dropped for good, even if the new cluster has a
//     node with the same ID.
//   - F3: an election stays within its epoch, and needs a voter that was online in that epoch.

// Sealed reports whether this node has voted for a forced generation, and has not entered it yet (F1).
func (m *Machine) Sealed() bool { return mtm.Epoch(m.st.Vote.Num) > mtm.Epoch(m.st.Gen.Num) }

// Superseded reports whether a forced quorum has left this node out, and so dropped it for good (F2).
func (m *Machine) Superseded() bool { return mtm.Epoch(m.st.Vote.Num) < mtm.Epoch(m.st.Gen.Num) }

// Detached reports whether this node is sealed or superseded. It then heeds only news of a forced quorum.
func (m *Machine) Detached() bool { return m.Sealed() || m.Superseded() }

// Epoch returns the latest epoch that this node has voted for or learned of.
func (m *Machine) Epoch() uint64 { return mtm.Epoch(max(m.st.Vote.Num, m.st.Gen.Num)) }

// Seal votes for the forced generation g, and reports whether it did. A node votes once for each run of mtmctl force-quorum. It refuses if g includes
// a node that an earlier, interrupted run left out, because transactions may have been decided without that node's knowledge.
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

// MayForce reports whether this node may start the forced generation. It must be sealed, and all leases that it granted to the nodes that are left
// out must have expired, so that they serve no stale reads (V3).
func (m *Machine) MayForce() bool { return m.Sealed() && m.leasesOver(m.st.Vote) }

// Force starts the forced generation, with this node as its only donor. All kept nodes must be sealed first, and so have stopped committing.
func (m *Machine) Force() {
	if m.MayForce() {
		m.learn(m.st.Vote, mtm.Nodes(m.cfg.ID))
	}
}

// Supersede drops this node for good, if g shows a forced quorum that this node has not voted for. The node stores g as its generation, which marks
// it as superseded.
func (m *Machine) Supersede(g mtm.Generation) {
	if mtm.Epoch(g.Num) > m.Epoch() {
		m.learn(g, 0)
	}
}

// isHearsay reports whether the generation in heartbeat b must be ignored, because b names no donor. A superseded node sends such heartbeats: it
// knows the forced generation, but not its donors.
func (m *Machine) isHearsay(b mtm.Heartbeat) bool {
	return b.Donors == 0 && m.Epoch() > 0 && mtm.Epoch(b.Gen.Num) == m.Epoch()
}

// learnDetached handles news of generation g on a node that a forced quorum has sealed or superseded. If g is of a later epoch, it supersedes this
// node. A sealed node adopts g only from another kept node, and only if the news names donors.
func (m *Machine) learnDetached(from mtm.NodeID, g mtm.Generation, donors mtm.NodeSet) {
	if m.Supersede(g); m.Sealed() && mtm.Epoch(g.Num) == m.Epoch() && m.st.Vote.Members.Has(from) && donors != 0 {
		m.learn(g, donors)
	}
}

// receiveDetached handles a message in place of Receive while this node is detached. It only learns of new generations, sends no answers, and reports
// whether the message was meant for this package.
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

// announced returns the nodes that this node's heartbeats report as connected. A sealed node reports only kept nodes. A superseded node reports only
// itself, so that the other nodes exclude it.
func (m *Machine) announced() mtm.NodeSet {
	switch {
	case m.Superseded():
		return mtm.Nodes(m.cfg.ID)
	case m.Sealed():
		return m.Connected().Intersect(m.st.Vote.Members)
	}
	return m.Connected()
}

// mayVote restricts votes for generation g after a forced quorum. g must be of the current epoch (F3). Also, the donor votes only once it has been
// online in that epoch. Every election needs such a voter, and after voting for g the donor could no longer come online in the forced generation
// (V4).
func (m *Machine) mayVote(g mtm.Generation) bool {
	epoch := mtm.Epoch(m.st.Gen.Num)
	return mtm.Epoch(g.Num) == epoch && (!m.IsDonor() || mtm.Epoch(m.st.LastOnline) == epoch)
}

// hasDonor reports whether a proposed member that has voted in campaign c was online in c's epoch. Only such a node knows how the forced quorum ended
// the transactions in doubt, so the election needs one (F3).
func (m *Machine) hasDonor(c *campaign) bool {
	for id, lastOnline := range c.votes {
		if c.gen.Members.Has(id) && mtm.Epoch(lastOnline) == mtm.Epoch(c.gen.Num) {
			return true
		}
	}
	return m.cfg.AnyEpoch
}

// tellEpoch exchanges news of a forced quorum with the referee. An operator can force a node to run alone even while its peer has the grant. The
// forced node reports its epoch, so that the referee grants nothing more to the peer. A sole node asks whether its peer was forced. Both repeat once
// a second, because the referee may be down, or may have lost its disk.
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

// heardEpoch reports whether the referee's answer shows an epoch that this node does not know. A sole node is then superseded. Any other node may
// belong to a new cluster that reuses an old referee; it merely gets no grant.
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

// enterEpoch runs on the referee. It reports whether r says that a forced quorum has kept one node alone. If its epoch is new, the referee voids any
// grant and refuses requests of earlier epochs, so that the other node cannot run too.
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
