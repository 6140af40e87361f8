package turns

// This file bounds how long a transaction waits for the turn, and how long it keeps other nodes waiting.

// The limits for a session that is not strict.
const (
	minSlice, maxSlice = 20 * Millisecond, 100 * Millisecond
	// HoldLimit is how long an admitted transaction may stand, if another node waits, before it lapses. It stands from its admission, or from the
	// end of a transaction behind which it may have queued. It lapses at the age maxHold in any case.
	HoldLimit, maxHold = 900 * Millisecond, 3000 * Millisecond
	// WaitLimit is how long the node waits for the turn while no node commits, and MaxWait how long a transaction waits in any case.
	WaitLimit, MaxWait = 3000 * Millisecond, 10_000 * Millisecond
	briefLimit         = 250 * Millisecond // for Request.Brief
	// shortLimit replaces HoldLimit for waryFor after a transaction has delayed the other nodes in vain. It is also the limit for transactions
	// that all wait for cluster-wide locks.
	shortLimit, waryFor = 100 * Millisecond, 5000 * Millisecond
	askAgainAfter       = 100 * Millisecond // a refusal

	// StrictFactor multiplies the limits for a session that is strict.
	StrictFactor = 10
	// TickEvery is how often Tick is due while somebody waits.
	TickEvery = 25 * Millisecond
)

func (t *txn) scale(limit Time) Time {
	if t.Strict {
		return StrictFactor * limit
	}
	return limit
}

// overdue reports whether t has waited for too long, or whether the node has.
func (m *Machine) overdue(now Time, t *txn) bool {
	if c := &m.claim; c.mode != 0 && !c.granted {
		c.stalled = max(c.stalled, now-max(c.asked, m.sharing.latest(0)))
		if now-c.asked >= t.scale(MaxWait) || c.stalled >= t.scale(WaitLimit) {
			return true
		}
	}
	return now-t.asked >= t.scale(MaxWait) || t.Brief && now-t.asked >= t.scale(briefLimit)
}

// lapse stops counting the admitted transactions that have delayed a handover for too long.
func (m *Machine) lapse(now Time) {
	c, limit, allBlocked := &m.claim, HoldLimit, true
	wary := now < m.waryTo
	if wary {
		limit = min(max(shortLimit, 8*m.usual.value), 3*shortLimit)
	}
	c.stretched = false
	for _, t := range m.txns {
		if m.leftSince <= t.since+maxSlice {
			t.stands = max(t.stands, m.left)
		}
		switch stood := now - max(t.stands, t.since); {
		case !t.standing.admitted():
		case t.Strict && stood >= t.scale(HoldLimit), !t.Strict && stood >= limit, now-t.since >= t.scale(maxHold):
			t.standing = Lapsed
			m.ready.Lapsed++
			if m.admitted--; c.recalled && (wary && stood < HoldLimit || now-c.recalledAt >= HoldLimit/2) {
				m.waryTo = now + waryFor
			}
		default:
			allBlocked = allBlocked && t.blocked != 0 && now-t.blocked >= t.scale(shortLimit)
			c.stretched = c.stretched || !t.late && stood >= shortLimit/2+4*m.usual.value
		}
	}
	if !allBlocked {
		return
	}
	for _, t := range m.txns {
		if t.standing.admitted() {
			t.standing = Aside
			m.ready.Lapsed++
		}
	}
	m.admitted, c.stretched = 0, false
}
