package generations

import "mtm"

// This file implements the lull, a pause in commits before a planned generation change: a node leaves, returns, is added or is
// dropped. The node that plans the change puts a lull ID in its heartbeats. The members then begin no commit, and each echoes the
// ID once it has no commit that a switch would abort. A lull that is not granted in time is withdrawn, so that one long commit does
// not stall all others, and is requested again later.
//
// No safety rule depends on lulls: a change without one only aborts more transactions.

// lull is this node's state in requesting and granting a pause in commits before a planned generation change.
type lull struct {
	ask     uint64 // ask is the ID of the lull that this node requests, or 0 if it requests none.
	until   uint64 // until is when this node withdraws its request for a lull.
	granted bool   // granted is true once all members have confirmed that their commits are paused.
	nextAt  uint64 // nextAt is the earliest time at which this node may request another lull.
	tries   uint   // tries counts the lulls that this node has withdrawn in the current generation.
	spent   uint64 // spent is the milliseconds taken by the withdrawn lulls, and by the backoff after each.
	quiet   bool   // quiet is true if this node has no commit that a generation switch would abort, and begins none.
}

const (
	lullDoublings = 3  // lullDoublings is how many times a lull's length doubles, from the first try until it reaches Config.Lull.
	lullRest      = 2  // lullRest is how long commits run after a withdrawn lull before the next one, in multiples of that lull's length.
	lullPatience  = 15 // lullPatience is how long a node tries to get a lull before it campaigns without one, in multiples of Config.Lull.
)

// Lulled asks the members to pause their commits, unless this node is backing off after a withdrawn request. It reports whether the generation
// may change now: either all members have paused, or waiting is useless because a member is disconnected or does not support lulls.
func (m *Machine) Lulled() bool {
	others := m.st.Gen.Members.Without(m.cfg.ID)
	if !m.offersLull() || !m.Connected().Contains(others) {
		return true
	}
	l := &m.lull
	quiet := l.ask != 0 && (l.quiet || !m.st.Gen.Members.Has(m.cfg.ID))
	for _, id := range others.IDs() {
		p := m.peers[id]
		if p.hasBeaten && !p.beat.Lull.Offered {
			return true
		}
		quiet = quiet && p.hasBeaten && p.beat.Lull.Quiet == l.ask
	}
	switch {
	case quiet && !l.granted:
		l.granted, l.until = true, max(l.until, m.now+patience+4*m.Reach()) // Extend the lull to cover one failed campaign and the next.
	case l.ask == 0 && m.now >= l.nextAt:
		l.ask, l.until = m.stamp(), m.now+m.lullLength()
		m.beat()
	}
	return quiet
}

// mayChange reports whether this node may campaign for a planned generation change: the members have paused their commits (see Lulled), or the
// node has tried for too long to get such a pause.
func (m *Machine) mayChange() bool { return m.lull.spent >= lullPatience*m.cfg.Lull || m.Lulled() }

// LullAskers returns the nodes, possibly including this one, that ask for a pause in commits. While there are any, this node must
// begin no commit.
func (m *Machine) LullAskers() (s mtm.NodeSet) {
	if m.lull.ask != 0 {
		s = s.With(m.cfg.ID)
	}
	for id, p := range m.peers {
		if m.asksLull(p) {
			s = s.With(id)
		}
	}
	return s
}

// SetQuiet records whether this node's commits are paused: it has none that a generation switch would abort, and begins none while
// LullAskers is not empty.
func (m *Machine) SetQuiet(yes bool) {
	was := m.lull.quiet
	if m.lull.quiet = yes; yes && !was {
		m.beat()
	}
}

func (m *Machine) offersLull() bool { return m.cfg.Lull > 0 && !m.held }

func (m *Machine) asksLull(p *peer) bool {
	return p.beat.Lull.Ask != 0 && p.up && p.hasBeaten && p.beat.Gen.Num == m.st.Gen.Num && m.now-p.heard < m.cfg.Silence && m.offersLull()
}

// asks returns the ID of the lull that peer p requests, given its heartbeat b. A heartbeat that was sent before the request, but arrives after
// it, does not withdraw the request.
func (p *peer) asks(b mtm.Heartbeat) uint64 {
	if ask := p.beat.Lull.Ask; p.hasBeaten && b.Sent <= ask && b.Sent>>lifeShift == ask>>lifeShift {
		return ask
	}
	return b.Lull.Ask
}

// lullFor returns the lull fields for a heartbeat to p: this node's own request, and its confirmation of p's request if its commits are paused.
func (m *Machine) lullFor(p *peer) mtm.Lull {
	l := mtm.Lull{Offered: m.offersLull(), Ask: m.lull.ask}
	if m.lull.quiet && m.asksLull(p) {
		l.Quiet = p.beat.Lull.Ask
	}
	return l
}

func (m *Machine) lullLength() uint64 {
	return min(m.cfg.Lull>>(lullDoublings-min(m.lull.tries, lullDoublings))+3*m.Reach(), m.cfg.Lull)
}

// releaseLull ends the pause in commits after a failed campaign, if the next campaign is more than Config.Lull away.
func (m *Machine) releaseLull() {
	if m.retryAt > m.now+m.cfg.Lull {
		m.lull.until = m.now
	}
}

// expireLull withdraws this node's request for a pause in commits when its time is up, and backs off. It does nothing during a campaign.
func (m *Machine) expireLull() {
	l := &m.lull
	if l.ask == 0 || m.now < l.until || m.campaign != nil {
		return
	}
	length := m.lullLength()
	*l = lull{nextAt: m.now + lullRest*length, tries: l.tries + 1, spent: l.spent + (1+lullRest)*length, quiet: l.quiet}
	m.beat()
}
