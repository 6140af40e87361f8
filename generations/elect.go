package generations

import "mtm/internal/mtm"

// Tick moves the clock, in milliseconds, never back.
func (m *Machine) Tick(now uint64) {
	m.stoodStill(now)
	m.now = max(m.now, now)
	m.watchAbsent()
	m.forgetLongest()
	if m.now >= m.beatAt {
		m.beat()
	}
	m.considerAll()
	if c := m.campaign; c != nil && (m.now >= c.until || !m.Connected().Contains(c.voters) || c.asked && m.clique().Contains(c.gen.Configured) && !m.suspects(c.gen.Configured.Minus(c.gen.Members))) {
		m.failed(60) // too late, a voter is lost, or the peer is back before the referee has answered
	}
	m.expireLull()
	m.tellReferee()
	m.tellEpoch()
	m.tryCampaign()
}

// considerAll answers the campaigns that wait, if it can.
func (m *Machine) considerAll() {
	for id := mtm.NodeID(1); id <= mtm.MaxNodes; id++ {
		if g, ok := m.asked[id]; ok {
			m.consider(id, g)
		}
	}
}

// stoodStill is for a node that had no time to listen until now: what peers said meanwhile has yet to be read, so most of that time is no
// silence of theirs. Leases run on.
func (m *Machine) stoodStill(now uint64) {
	if limit := m.now + m.cfg.Silence/4; now > limit {
		for _, p := range m.peers {
			p.heard += now - limit
		}
	}
}

// tryCampaign stands for a generation if one is needed, and this node may now.
func (m *Machine) tryCampaign() {
	if m.campaign == nil && m.now >= m.retryAt && !m.held && !m.Detached() && (m.leave == mtm.Staying || m.leave == mtm.Drained) {
		m.maybeCampaign()
	}
}

// standSoon is called when an election is needed from now on. The nodes stand one after the other: of two that do at once none wins.
func (m *Machine) standSoon() {
	if at := m.now + m.spread(10); m.retryAt <= m.now || at < m.retryAt {
		m.retryAt = at
	}
}

// spread is a delay that differs between nodes and between tries, so that candidates seldom compete: at first by
// rank among the members that stay, then by a hash (SplitMix64's finalizer: Steele, Lea, Flood, 2014) over more and more.
func (m *Machine) spread(step uint64) uint64 {
	step += m.Reach()
	if m.failures == 0 {
		stay := m.Connected().Intersect(m.st.Gen.Members).Minus(m.Leavers())
		return step * uint64(stay.Intersect(mtm.NodeSet(1)<<uint(m.cfg.ID)-1).Len())
	}
	x := uint64(m.cfg.ID)<<32 + m.campaigns*0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return step * ((x >> 33) % (4 * min(m.failures, 8)))
}

// Receive takes in a message of a peer; it reports whether the message was about generations.
func (m *Machine) Receive(from mtm.NodeID, b mtm.Body) bool {
	p := m.peers[from]
	if p == nil {
		return false
	}
	if m.now-p.heard > m.cfg.Silence/2 {
		p.probation.shakyEnd = m.now + shakyFor
	}
	p.heard = m.now
	if m.Detached() {
		return m.receiveDetached(from, p, b)
	}
	switch b := b.(type) {
	case mtm.Heartbeat:
		m.onHeartbeat(from, p, b)
	case mtm.HeartbeatAck:
		m.onAck(p, b)
	case mtm.Campaign:
		if m.asked[from] != b.Gen {
			m.asked[from], p.askedAt = b.Gen, m.now
		}
		m.consider(from, b.Gen)
	case mtm.CampaignVote:
		m.onVote(from, b)
	case mtm.Elected:
		m.learn(b.Gen, b.Donors)
	default:
		return false
	}
	return true
}

func (m *Machine) onHeartbeat(from mtm.NodeID, p *peer, b mtm.Heartbeat) {
	if !m.st.Gen.Members.Has(m.cfg.ID) { // it gets no answers, and measures the link by this
		p.ackedAt, p.calledAt = m.now, 0
	}
	before := mtm.Staying
	if p.hasBeaten {
		before = p.beat.Leave
	}
	b.Lull.Ask = p.asks(b)
	p.beat, p.hasBeaten, p.beatAt = b, true, m.now
	p.probation.planned = b.Leave == mtm.Leaving || b.Leave == mtm.Left
	m.measure(p, b.Echo)
	m.heardLeave(p, b, before)
	m.highest = max(m.highest, b.Gen.Num)
	if !m.isHearsay(b) {
		m.learn(b.Gen, b.Donors)
	}
	if b.Leave == mtm.Left {
		m.considerAll()
		m.tryCampaign() // who is first in the row need not wait for a tick
	}
	if m.Superseded() || b.Gen.Num != m.st.Gen.Num || !m.st.Gen.Members.Has(from) || m.excluding(from) || b.Leave == mtm.Left {
		return // V3: no lease for whom a newer generation excludes, or one that is voted or asked for
	}
	p.life, p.hasLife = b.Sent>>lifeShift, true
	m.send(from, mtm.HeartbeatAck{Sent: b.Sent, Lease: m.grant(p, b.Lease)})
}

// excluding reports whether this node voted, or is about to vote, for a generation without id.
func (m *Machine) excluding(id mtm.NodeID) bool {
	if m.st.Barred.Has(id) {
		return true
	}
	for _, g := range m.asked {
		if !g.Members.Has(id) && !m.needless(g) {
			return true
		}
	}
	return false
}

// learn moves this node to a higher generation.
func (m *Machine) learn(g mtm.Generation, donors mtm.NodeSet) {
	if g.Num <= m.st.Gen.Num {
		return
	}
	if g.Configured != m.st.Gen.Configured {
		m.st.Since = g.Num
		if !m.cfg.AnyBase {
			m.campaign = nil // it was to follow a generation of others
		}
	}
	m.countLosses(g)
	m.st.Gen, m.st.Donors, m.failures = g, donors, 0
	m.configure(g.Configured)
	m.highest = max(m.highest, g.Num)
	if m.st.Vote.Num <= g.Num {
		m.st.Barred = 0
	}
	if m.campaign != nil && (m.campaign.gen.Num <= g.Num || m.lull.granted) { // its lull ends with the generation
		m.campaign = nil
	}
	m.probe, m.lull = probing{}, lull{}
	m.persist()
	m.ready.Switch = true
	m.beat()
}

// consider answers a campaign: now, when a lease that stands against it has run out (V1 to V3), or when this node has noticed too what it is for.
func (m *Machine) consider(from mtm.NodeID, g mtm.Generation) {
	needless := m.needless(g)
	if m.held || !m.acceptable(from, g) || needless && (from == m.cfg.ID || m.now >= m.peers[from].askedAt+promise+m.Reach()) {
		delete(m.asked, from)
		m.send(from, mtm.CampaignVote{Gen: g, LastOnline: m.st.LastOnline, Highest: m.highest})
		return
	}
	if g != m.st.Vote {
		if needless || !m.leasesOver(g) {
			return // asked again at the next tick
		}
		if m.outbid(g) {
			delete(m.asked, from)
			m.send(from, mtm.CampaignVote{Gen: g, LastOnline: m.st.LastOnline, Highest: m.highest})
			return
		}
		m.st.Vote, m.votedAt, m.votedFor = g, m.now, from
		m.st.Barred = m.st.Barred.Union(g.Configured.Union(m.st.Gen.Configured).Minus(g.Members))
		if g.Configured != m.st.Gen.Configured {
			m.st.Barred = m.st.Barred.With(m.cfg.ID) // no referee: see alone
		}
		m.highest = max(m.highest, g.Num)
		m.persist()
	}
	delete(m.asked, from)
	m.send(from, mtm.CampaignVote{Gen: g, OK: true, LastOnline: m.st.LastOnline, Highest: m.highest})
}

// outbid reports whether a vote for a higher generation than g is due, too. Both would win, one after the other, and the first for nothing: who has voted for the second
// does not become online in it.
func (m *Machine) outbid(g mtm.Generation) bool {
	for id, other := range m.asked {
		if other.Num > g.Num && m.acceptable(id, other) && !m.needless(other) {
			return true
		}
	}
	return false
}

func (m *Machine) acceptable(from mtm.NodeID, g mtm.Generation) bool {
	if g == m.st.Vote && g.Num > m.st.Gen.Num {
		return true
	}
	if g.Num <= m.st.Gen.Num || g.Num <= m.st.Vote.Num || !m.mayVote(g) || m.Detached() {
		return false
	}
	if g.Configured != m.st.Gen.Configured {
		return m.acceptableChange(from, g)
	}
	return g.Configured.Has(m.cfg.ID) && m.st.Gen.Members.With(from).Contains(g.Members) && m.clique().Contains(g.Members)
}

// needless: g gives up a member, and this node, online in a generation that is whole as far as it knows, sees no reason for it. The candidate may only
// have noticed first: on a busy machine a closed connection is seen some 50 ms earlier on one node than on the next. Of who is about to
// leave it may have heard first that it has.
func (m *Machine) needless(g mtm.Generation) bool {
	return g != m.st.Vote && g.Configured == m.st.Gen.Configured && m.Online() && m.clique().Contains(m.st.Gen.Members) &&
		!g.Members.Contains(m.st.Gen.Members.Minus(m.Leavers())) && !m.suspects(m.st.Gen.Members.Minus(g.Members))
}

func (m *Machine) leasesOver(g mtm.Generation) bool {
	if m.now < m.free {
		return false
	}
	for id, p := range m.peers {
		if !g.Members.Has(id) && m.now < p.promised {
			return false
		}
	}
	return true
}

// clique is the largest set of configured nodes that see each other, as far as this node knows.
func (m *Machine) clique() mtm.NodeSet { return m.cliqueOf(m.st.Gen.Configured) }

func (m *Machine) cliqueOf(among mtm.NodeSet) mtm.NodeSet {
	connected := m.Connected().Intersect(among)
	if m.allSeeEachOther(connected) {
		return connected
	}
	links := map[mtm.NodeID]mtm.NodeSet{m.cfg.ID: connected}
	for id, p := range m.peers {
		if connected.Has(id) && p.hasBeaten {
			links[id] = p.beat.Connected
		}
	}
	return m.steadiest(links)
}

// maybeCampaign stands for a generation when one is needed: members are lost, or this node wants to be one again.
func (m *Machine) maybeCampaign() {
	g := m.st.Gen
	clique := m.clique()
	if !g.Configured.Has(m.cfg.ID) {
		m.maybeChange()
		return
	}
	if !clique.Has(m.cfg.ID) {
		return
	}
	members, wait := g.Members.Intersect(clique).With(m.cfg.ID), 2*m.cfg.Heartbeat+2*m.Reach()
	if m.st.Vote.Members == members {
		wait = 2 * m.voteTime()
	}
	if m.st.Vote.Num > g.Num && m.votedFor != m.cfg.ID && m.now < m.votedAt+wait && clique.Has(m.votedFor) {
		return // the one that it voted for is about to win: two elections in a row cost the slower node a recovery
	}
	member := g.Members.Has(m.cfg.ID)
	lost := member && !clique.Contains(g.Members)
	if slow := m.convicted(members); slow != 0 && member {
		members, lost = members.Minus(slow), true
	}
	join := !member && m.caughtUp && m.keptOut() == 0 && !m.displaces(members)
	stuck := member && !m.Online() && m.st.Vote.Num != g.Num && m.caughtUp
	unsettled := member && m.st.Vote.Num > g.Num && // whoever asked for it is gone, or was this node, which asked the referee
		(m.now > m.votedAt+patience+4*m.Reach() || m.st.Vote.Sole())
	if m.Sole() || !lost && !join && !stuck && !unsettled {
		m.maybeChange()
		return
	}
	if planned := members.Contains(g.Members) && (join || m.Online() && m.st.Barred == 0); planned && !m.mayChange() {
		return
	}
	if members.IsMajorityOf(g.Configured) || m.alone(members) && m.mayStandAlone() {
		m.stand(mtm.Generation{Members: members, Configured: g.Configured}, members, 0)
	}
}

// stand begins a candidacy for a generation, whose number it gives.
func (m *Machine) stand(gen mtm.Generation, voters mtm.NodeSet, base uint64) {
	m.campaigns++
	m.highest++
	gen.Num = m.highest
	m.campaign = &campaign{gen: gen, voters: voters, base: base, votes: map[mtm.NodeID]uint64{}, until: m.now + 2*m.voteTime()<<min(m.failures/2, 2)}
	m.asked[m.cfg.ID] = gen
	for _, id := range voters.Without(m.cfg.ID).IDs() {
		m.send(id, mtm.Campaign{Gen: gen})
	}
	m.consider(m.cfg.ID, gen)
}

func (m *Machine) onVote(from mtm.NodeID, v mtm.CampaignVote) {
	m.highest = max(m.highest, v.Highest)
	c := m.campaign
	if c == nil || v.Gen != c.gen {
		return
	}
	if !v.OK {
		m.failed(30)
		return
	}
	c.votes[from] = v.LastOnline
	for _, id := range c.voters.IDs() {
		if _, ok := c.votes[id]; !ok {
			return
		}
	}
	if !m.hasDonor(c) {
		m.failed(30)
		return
	}
	if !c.gen.Members.IsMajorityOf(c.gen.Configured) {
		m.askGrant(c)
		return
	}
	if !m.sameBase(c) {
		m.failed(30)
		return
	}
	m.win(c)
}

// win: every proposed member voted, and they are a majority (E1) or have the referee's grant (E2). The donors are the
// most advanced of them (D1).
func (m *Machine) win(c *campaign) {
	var donors mtm.NodeSet
	highest := uint64(0)
	for id, lo := range c.votes {
		if c.gen.Members.Has(id) {
			highest = max(highest, lo)
		}
	}
	for id, lo := range c.votes {
		if lo == highest && c.gen.Members.Has(id) {
			donors = donors.With(id)
		}
	}
	if highest <= m.st.Gen.Num { // D2
		donors = donors.Union(m.st.Donors.Intersect(c.gen.Members))
	}
	m.campaign = nil
	m.learn(c.gen, donors) // who was dropped is a guest now, and hears of it
	for _, id := range m.others() {
		m.send(id, mtm.Elected{Gen: c.gen, Donors: donors})
	}
}

// failed ends a candidacy that was not won.
func (m *Machine) failed(step uint64) {
	m.campaign = nil
	delete(m.asked, m.cfg.ID) // a vote for it would be for nothing, and against others
	m.failures++
	m.retryAt = m.now + 20 + m.spread(step)
	m.releaseLull()
}
