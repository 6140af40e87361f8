package generations

import "mtm"

// This file is about the lull before a planned change of generation: a node leaves, returns, is added or is dropped. The node that plans
// it names a lull in its heartbeats. The members then begin no commit, and each repeats the name when it has none that a switch would
// abort. A lull that is not granted in time is withdrawn, so that one long commit does not stall all others, and asked for again later.
//
// No rule of safety depends on any of this: a change without a lull only aborts more.

// lull is this node's side of it.
type lull struct {
	ask     uint64 // names the lull that it asks for; 0: none
	until   uint64 // when that is withdrawn
	granted bool   // all members have been quiet in it
	nextAt  uint64 // not to ask again before
	tries   uint   // lulls withdrawn in this generation
	spent   uint64 // milliseconds that those took, with the rests after them
	quiet   bool   // this node has no commit that a switch would abort, and begins none
}

const (
	lullDoublings = 3  // the first lull is Config.Lull halved so many times
	lullRest      = 2  // after a lull that was withdrawn, commits run for so many times its length
	lullPatience  = 15 // times Config.Lull: then a node campaigns without one
)

// Lulled asks for a lull, unless it must rest, and reports whether the generation may change now: all members are quiet, or one
// of them is lost or offers no lull, so that waiting is of no use.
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
		l.granted, l.until = true, max(l.until, m.now+patience+4*m.Reach()) // time for a campaign that fails, and for the next
	case l.ask == 0 && m.now >= l.nextAt:
		l.ask, l.until = m.stamp(), m.now+m.lullLength()
		m.beat()
	}
	return quiet
}

// mayChange is Lulled for a campaign, which does not wait for ever.
func (m *Machine) mayChange() bool { return m.lull.spent >= lullPatience*m.cfg.Lull || m.Lulled() }

// LullAskers are the nodes for which this one must begin no commit, itself counted.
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

// SetQuiet says whether this node has no commit that a switch would abort, and begins none while LullAskers is not empty.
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

// asks is the lull that p asks for once b has come. A heartbeat that the request has overtaken does not withdraw it.
func (p *peer) asks(b mtm.Heartbeat) uint64 {
	if ask := p.beat.Lull.Ask; p.hasBeaten && b.Sent <= ask && b.Sent>>lifeShift == ask>>lifeShift {
		return ask
	}
	return b.Lull.Ask
}

// lullFor is what a heartbeat to p says.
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

// releaseLull ends the lull of a campaign that has failed, if the next campaign is further away than a lull lasts.
func (m *Machine) releaseLull() {
	if m.retryAt > m.now+m.cfg.Lull {
		m.lull.until = m.now
	}
}

// expireLull withdraws a lull whose time is over, but not during the campaign that it is for.
func (m *Machine) expireLull() {
	l := &m.lull
	if l.ask == 0 || m.now < l.until || m.campaign != nil {
		return
	}
	length := m.lullLength()
	*l = lull{nextAt: m.now + lullRest*length, tries: l.tries + 1, spent: l.spent + (1+lullRest)*length, quiet: l.quiet}
	m.beat()
}
