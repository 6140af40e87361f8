package turns

// This file bounds how long a transaction waits for the turn, and how long it keeps other nodes waiting.

const (
	minSlice, maxSlice = 20 * Millisecond, 100 * Millisecond
	// OpenLimit is how long an admitted transaction may stand still beside other nodes' writers. While the node's transactions go on, it may take
	// four times as long as they usually do, up to maxOpen. A commit may take maxOpen too, and so may the taking of keys.
	OpenLimit, maxOpen = 50 * Millisecond, 400 * Millisecond
	// MarkLimit is how long a mark delays writers, and how long a transaction waits for marks in all.
	MarkLimit = 900 * Millisecond
	// WaitLimit is how long the node waits for the turn while no node commits, and MaxWait how long a transaction waits in any case.
	WaitLimit, MaxWait = 3000 * Millisecond, 10_000 * Millisecond
	askAgainAfter      = 100 * Millisecond // a refusal

	// StrictFactor multiplies MarkLimit, WaitLimit and MaxWait for a session that is strict. It then waits longer, but delays nobody more.
	StrictFactor = 10
	// TickEvery is how often Tick is due while somebody waits, or transactions share the turn.
	TickEvery = 10 * Millisecond
)

func (r Request) scale(limit Time) Time {
	if r.Strict {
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
	return now-t.asked >= t.scale(MaxWait)
}

// staysOpen reports whether t, which may write, is due to lapse. Until the time moved, it may have queued behind a transaction that was ending.
func (m *Machine) staysOpen(now, moved Time, t *txn) bool {
	switch age := now - t.since; {
	case m.keptForPrevious(now, t):
		return false
	case t.commits:
		return now-t.active >= maxOpen
	case t.paused && m.busy() && now-t.active >= TickEvery:
		return true
	case t.lapsed:
		return age >= OpenLimit
	default:
		return now-max(t.active, moved) >= OpenLimit || age >= min(max(4*m.usual.value, OpenLimit), maxOpen)
	}
}
