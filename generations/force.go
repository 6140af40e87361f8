package generations

import "mtm"

// This file implements a forced quorum: an operator lets nodes that are not a majority continue as the whole cluster. Their new membership
// (generation) begins a new range of generation numbers, an epoch (mtm.Epoch). Whether a node is sealed or superseded needs no journal record: it
// follows from the epochs of the node's last vote and of its generation.
//
//   - F1: a node that has voted for a forced generation is sealed. Until it learns a generation of that epoch, it is not online, and takes no part
//     in commits, recovery or elections.
//   - F2: a node that learns of an epoch that it has not voted for is superseded: it is dropped for good, even if the new cluster has a
//     node with the same ID.
//   - F3: an election stays within its epoch, and needs a voter that was online in that epoch.

// Sealed reports whether this node is in the middle of a forced quorum, by which an operator lets a minority continue: it has voted for the forced
// generation, and has not entered it yet (F1).
func (m *Machine) Sealed() bool { return mtm.Epoch(m.st.Vote.Num) > mtm.Epoch(m.st.Gen.Num) }

// Superseded reports whether an operator has forced other nodes to continue as the cluster without this node, which is then dropped for good (F2).
func (m *Machine) Superseded() bool { return mtm.Epoch(m.st.Vote.Num) < mtm.Epoch(m.st.Gen.Num) }

// Detached reports whether this node is out of action because an operator is forcing a minority of the nodes to continue as the cluster. It either
// belongs to that minority and waits for the new membership to start, or was left out. It then heeds only news of such a forced membership.
func (m *Machine) Detached() bool { return m.Sealed() || m.Superseded() }

// Epoch returns the latest epoch that this node has voted for or learned of. An epoch is a range of generation numbers, and a new one begins each
// time that an operator forces a quorum.
func (m *Machine) Epoch() uint64 { return mtm.Epoch(max(m.st.Vote.Num, m.st.Gen.Num)) }

// Seal votes for g, a minority of the nodes that an operator forces to continue as the cluster, and reports whether it did. A node votes once for
// each run of mtmctl force-quorum. It refuses if g includes a node that an earlier, interrupted run left out, because transactions may have been
// decided without that node's knowledge.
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

// MayForce reports whether this node may start the membership in which an operator lets a minority continue without the other nodes. It must have
// voted for that membership, and all read leases that it granted to the other nodes must have expired, so that they serve no stale reads (rule V3).
func (m *Machine) MayForce() bool { return m.Sealed() && m.leasesOver(m.st.Vote) }

// Force starts the membership in which an operator lets a minority continue without the other nodes. This node becomes the only one from which the
// rest of that minority may catch up (the donor). All of them must first have voted for that membership, and so stopped committing (Seal).
func (m *Machine) Force() {
	if m.MayForce() {
		m.learn(m.st.Vote, mtm.Nodes(m.cfg.ID))
	}
}

// Supersede drops this node from the cluster for good, if g shows that an operator has forced other nodes to continue as the cluster without this
// node's vote. The node stores g as its membership; a stored membership that was forced without its vote marks it as dropped (Superseded).
func (m *Machine) Supersede(g mtm.Generation) {
	if mtm.Epoch(g.Num) > m.Epoch() {
		m.learn(g, 0)
	}
}

// isHearsay reports whether the membership in heartbeat b must be ignored, because it names no node to catch up from (no donor). After an operator has
// forced a minority to continue, a node that was left out sends such heartbeats: it knows the new membership, but not its donors.
func (m *Machine) isHearsay(b mtm.Heartbeat) bool {
	return b.Donors == 0 && m.Epoch() > 0 && mtm.Epoch(b.Gen.Num) == m.Epoch()
}

// learnDetached handles news of membership g while an operator is forcing a minority to continue as the cluster, and this node waits for that or was
// left out. If g stems from a newer such operation, this node is dropped for good. A waiting node adopts g only from another node of the minority, and
// only if the news names nodes to catch up from (donors).
func (m *Machine) learnDetached(from mtm.NodeID, g mtm.Generation, donors mtm.NodeSet) {
	if m.Supersede(g); m.Sealed() && mtm.Epoch(g.Num) == m.Epoch() && m.st.Vote.Members.Has(from) && donors != 0 {
		m.learn(g, donors)
	}
}

// receiveDetached handles a message in place of Receive while an operator is forcing a minority of the nodes to continue as the cluster, and this node
// waits for that or was left out. It only learns of new memberships, sends no answers, and reports whether the message was meant for this package.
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

// announced returns the nodes that this node's heartbeats report as connected. While an operator is forcing a minority, including this node, to
// continue as the cluster, it reports only that minority. If this node was left out, it reports only itself, so that the other nodes exclude it.
func (m *Machine) announced() mtm.NodeSet {
	switch {
	case m.Superseded():
		return mtm.Nodes(m.cfg.ID)
	case m.Sealed():
		return m.Connected().Intersect(m.st.Vote.Members)
	}
	return m.Connected()
}

// mayVote restricts votes for a new membership g after an operator has forced a minority to continue. g's number must be in the range (epoch) that
// this operation began (rule F3). Also, the node that has all commits (the donor) votes only once it has been online in that epoch. Every election
// needs such a voter, and after voting for g it could no longer come online in the forced membership (rule V4).
func (m *Machine) mayVote(g mtm.Generation) bool {
	epoch := mtm.Epoch(m.st.Gen.Num)
	return mtm.Epoch(g.Num) == epoch && (!m.IsDonor() || mtm.Epoch(m.st.LastOnline) == epoch)
}

// hasDonor reports whether a proposed member that has voted in election c has taken part in commits since an operator last forced a minority of the
// nodes to continue as the cluster. Only such a node knows how that operation ended the transactions in doubt, so the election needs one (rule F3).
func (m *Machine) hasDonor(c *campaign) bool {
	for id, lastOnline := range c.votes {
		if c.gen.Members.Has(id) && mtm.Epoch(lastOnline) == mtm.Epoch(c.gen.Num) {
			return true
		}
	}
	return m.cfg.AnyEpoch
}

// tellEpoch talks to the referee, a third process that may permit one node of a two-node cluster to run without the other. An operator can also
// force a node to run alone, even while its peer has that permission. The forced node reports that, so that the referee permits nothing more to
// the peer. A node that runs alone by permission asks whether its peer was forced. Both repeat once a second, because the referee may be down,
// or may have lost its disk.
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

// heardEpoch reports whether the answer of the referee, the tie-breaker of a two-node cluster, shows that an operator has forced a node to continue
// alone, unknown to this node. If this node runs alone by the referee's permission, it was left out, and drops itself for good. Any other node may
// belong to a new cluster that reuses an old referee; it merely gets no permission.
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

// enterEpoch runs on the referee, which may permit one node of a two-node cluster to run without the other. It reports whether r says that an operator
// has forced one node to continue alone, which starts a new range of generation numbers (an epoch). If that is news, the referee voids any permission
// and refuses requests with older numbers, so that the other node cannot run too.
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
