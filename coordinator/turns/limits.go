package turns

import (
	"mtm/internal/mtm"
)

// This file bounds how long a transaction waits for the turn, and how long it keeps other nodes waiting.

const (
	minSlice, maxSlice = 20 * Millisecond, 100 * Millisecond
	// OpenLimit is how long an admitted transaction may wait for its client beside other nodes' writers. One that works may take four times as long
	// as the node's transactions usually do, up to maxOpen. A commit may take maxOpen too, and so may the taking of keys.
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

// staysOpen reports whether t, which may write, is due to lapse. Its time counts from moved, if that is after its admission.
func (m *Machine) staysOpen(now, moved Time, t *txn) bool {
	from, allowed := max(t.since, moved), m.patience()
	if t.lapsed {
		allowed = OpenLimit
	}
	switch still := now - max(t.active, from); {
	case m.keptForPrevious(now, t):
		return false
	case t.commits:
		return now-t.active >= maxOpen
	case t.paused && m.busy() && now-t.active >= TickEvery, now-t.since >= maxOpen:
		return true
	case t.rests:
		return still >= OpenLimit || now-from >= allowed
	default:
		return still >= m.patience() || t.active-from >= allowed
	}
}

// moved returns until when other transactions have kept the turn here anyway, so that a lapse would not have freed it. It is 0 while the turn is
// shared, since other nodes write meanwhile.
func (m *Machine) moved(now Time) Time {
	if m.claim.mode == mtm.LockShare {
		return 0
	}
	for _, t := range m.txns {
		if t.standing.Writes() && t.commits {
			return now
		}
	}
	return m.left
}

// patience is a time that few of the node's transactions exceed.
func (m *Machine) patience() Time { return min(max(4*m.usual.value, OpenLimit), maxOpen) }
