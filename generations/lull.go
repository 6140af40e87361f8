package generations

import "mtm/internal/mtm"

// This file implements the lull, which precedes a planned change: a node leaves, returns, is added or is dropped. The node that plans the change asks
// for a lull by an ID in its heartbeats. The members then begin no commit, and each echoes the ID once it is quiet: it has no commit that is still
// collecting votes, which the change would abort. The lull is granted when all members are quiet. A lull that is not granted in time is withdrawn, so
// that one long commit does not stall all others, and is requested again later.
//
// No safety rule depends on lulls: a change without one only aborts more transactions.

// lull is this node's state in asking for lulls and granting them.
type lull struct {
	ask     uint64 // ask is the ID of the lull that this node asks for, or 0.
	until   uint64 // until is when this node withdraws its request.
	granted bool   // granted is true once all members have confirmed that they are quiet.
	// nextAt is the earliest time at which this node may ask again after a request timed out. The commits that it held up get time to run.
	nextAt uint64
	tries  uint // tries counts the requests that timed out in this generation.
	// spent is the milliseconds taken by the requests that timed out, and by the backoff after each. Beyond a limit (lullPatience), the node changes
	// the generation without a lull.
	spent uint64
	// quiet is true if this node is quiet (SetQuiet).
	quiet bool
}

const (
	// lullDoublings is how many times the allowed length of a lull doubles, from a node's first request until it reaches Config.Lull. It doubles
	// whenever running commits outlast it.
	lullDoublings = 3
	// lullRest is the backoff after a lull that timed out. Commits run freely for lullRest times its length before the node asks again.
	lullRest = 2
	// lullPatience is how long a node tries to get a lull before it starts a planned election anyway, in multiples of Config.Lull.
	lullPatience = 15
)

// Lulled asks for a lull, unless a request has recently timed out. It reports whether the planned change may go ahead: either the lull is granted, or
// waiting is useless because a member is disconnected or does not offer lulls.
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
		// Keep the lull long enough to elect the new generation, even if the first campaign fails.
		l.granted, l.until = true, max(l.until, m.now+patience+4*m.Reach())
	case l.ask == 0 && m.now >= l.nextAt:
		l.ask, l.until = m.stamp(), m.now+m.lullLength()
		m.beat()
	}
	return quiet
}

// mayChange reports whether this node may campaign for a planned change, such as its rejoining. It first waits for a lull (Lulled), unless it has
// tried for too long.
func (m *Machine) mayChange() bool { return m.lull.spent >= lullPatience*m.cfg.Lull || m.Lulled() }

// LullAskers returns the nodes, possibly including this one, that ask for a lull. While there are any, this node must begin no commit.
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

// SetQuiet records whether this node is quiet: it admits no commit, and has none still collecting votes. Its heartbeats confirm that to the nodes
// that ask for a lull.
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

// asks returns the ID of the lull that peer p asks for, or 0, given its heartbeat b. Every heartbeat repeats the request, so one without it withdraws
// it, unless that heartbeat was sent before the request and arrives late.
func (p *peer) asks(b mtm.Heartbeat) uint64 {
	if ask := p.beat.Lull.Ask; p.hasBeaten && b.Sent <= ask && b.Sent>>lifeShift == ask>>lifeShift {
		return ask
	}
	return b.Lull.Ask
}

// lullFor returns what a heartbeat to peer p says about lulls: this node's own request and, if this node is quiet, the echo of p's.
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

// releaseLull is called when this node's campaign for a planned change has failed. It ends the lull if the next try is further away than Config.Lull.
func (m *Machine) releaseLull() {
	if m.retryAt > m.now+m.cfg.Lull {
		m.lull.until = m.now
	}
}

// expireLull withdraws this node's request for a lull once its time is up, and sets when the node may ask again. It does nothing during this node's
// campaign.
func (m *Machine) expireLull() {
	l := &m.lull
	if l.ask == 0 || m.now < l.until || m.campaign != nil {
		return
	}
	length := m.lullLength()
	*l = lull{nextAt: m.now + lullRest*length, tries: l.tries + 1, spent: l.spent + (1+lullRest)*length, quiet: l.quiet}
	m.beat()
}
