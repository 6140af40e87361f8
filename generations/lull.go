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
	ask     uint64 // ask is the ID of this node's request that all members pause their commits (a lull), or 0 if it has no such request.
	until   uint64 // until is when this node withdraws its request that all members pause their commits.
	granted bool   // granted is true once all members have confirmed that their commits are paused.
	// nextAt is the earliest time at which this node may again ask the members to pause their commits for a planned change of membership. Its last
	// request timed out, as when a long commit did not end, and the commits that it held up get time to run.
	nextAt uint64
	tries  uint // tries counts this node's requests for a pause in commits that timed out and were withdrawn, in the current generation.
	// spent is the milliseconds taken by this node's timed-out requests for a pause in commits, and by the backoff after each. Beyond a limit, the
	// node changes the generation without a pause.
	spent uint64
	// quiet is true if this node has paused new commits and has none still collecting votes, so that a peer's planned membership change aborts none.
	quiet bool
}

const (
	// lullDoublings is how many times the allowed length of a pause in commits doubles, from a node's first request until it reaches
	// the maximum, Config.Lull. A node asks for a pause before a planned membership change, and doubles it whenever running commits outlast it.
	lullDoublings = 3
	// lullRest is a backoff. Before a planned change of membership, a node has all members hold back new commits, and gives up if the running ones
	// do not end in time. Commits then run freely for lullRest times as long as they were held back, before the node tries again.
	lullRest = 2
	// lullPatience is how long a node tries to get all members to pause their commits before it starts a planned election anyway, in multiples of
	// the longest pause (Config.Lull).
	lullPatience = 15
)

// Lulled prepares a planned change of membership: it asks the members to pause their commits, so that the change aborts none. After such a request
// has timed out, it does not ask again for a while. It reports whether the change may go ahead: either all members have paused, or waiting is
// useless because a member is disconnected or does not support such pauses.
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
		// All members have paused their commits. Keep them paused long enough to elect the new membership, even if the first try fails.
		l.granted, l.until = true, max(l.until, m.now+patience+4*m.Reach())
	case l.ask == 0 && m.now >= l.nextAt:
		l.ask, l.until = m.stamp(), m.now+m.lullLength()
		m.beat()
	}
	return quiet
}

// mayChange reports whether this node may call the vote on a planned change of membership, such as its rejoining. It first asks the members to pause
// their commits, so that none is aborted, and waits until they have (Lulled), unless it has tried for too long.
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

// SetQuiet records whether this node has paused new commits, and has none still collecting votes, which a change of membership would abort. The node
// that plans such a change waits until every member's heartbeats confirm that.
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

// asks returns the ID of peer p's request to pause commits for a planned change of membership, or 0 if p has none, given its heartbeat b. Every
// heartbeat repeats the request, so one without it withdraws it, unless that heartbeat was sent before the request and arrives late.
func (p *peer) asks(b mtm.Heartbeat) uint64 {
	if ask := p.beat.Lull.Ask; p.hasBeaten && b.Sent <= ask && b.Sent>>lifeShift == ask>>lifeShift {
		return ask
	}
	return b.Lull.Ask
}

// lullFor returns what a heartbeat to peer p says about pausing commits, so that a planned change of membership aborts none. It has this node's own
// request for a pause and, if p has requested one and this node's commits have stopped, the confirmation that they have.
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

// releaseLull is called when this node has failed to get a planned new membership elected, for which the members have paused their commits. It lets
// commits resume if the next try is further away than the longest allowed pause (Config.Lull).
func (m *Machine) releaseLull() {
	if m.retryAt > m.now+m.cfg.Lull {
		m.lull.until = m.now
	}
}

// expireLull withdraws this node's request that the members pause their commits for a planned change of membership, once its time is up, and sets
// when the node may ask again. It does nothing while this node is collecting votes for the new membership.
func (m *Machine) expireLull() {
	l := &m.lull
	if l.ask == 0 || m.now < l.until || m.campaign != nil {
		return
	}
	length := m.lullLength()
	*l = lull{nextAt: m.now + lullRest*length, tries: l.tries + 1, spent: l.spent + (1+lullRest)*length, quiet: l.quiet}
	m.beat()
}
