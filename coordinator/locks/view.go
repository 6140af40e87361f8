package locks

import (
	"mtm/coordinator/turns"
	"mtm/internal/mtm"
)

// MaxBlockers bounds how many blockers Manager.Waits lists for one waiting request.
const MaxBlockers = 64

// Claim is a lock that a session of this node holds or waits for.
type Claim struct {
	Request
	Granted bool
}

// Wait says that Waiter's lock request is blocked by Blocker, which holds a conflicting lock or is ahead in the queue.
type Wait struct {
	Waiter, Blocker mtm.LockOwner
	Ticket          mtm.LockTicket // Ticket identifies the waiter's request.
}

// Claims lists the claims of this node, but for turns and marks, the oldest first.
func (m *Manager) Claims() (list []Claim) {
	for _, c := range m.own.all() {
		if !turns.IsKey(c.Key) && c.Key.Mark() == 0 {
			list = append(list, Claim{Request: c.Request, Granted: c.granted()})
		}
	}
	return list
}

// Waits lists which session waits for which in the whole cluster. It returns nil unless this node is the lock master. A wait for a turn
// ends by itself, and is left out.
func (m *Manager) Waits() (list []Wait) {
	s := m.master
	if s == nil {
		return nil
	}
	for _, id := range s.reported.IDs() {
		for _, e := range s.entriesOf(id) {
			if e.Held || e.Try || turns.IsKey(e.Key) {
				continue
			}
			full := len(list) + MaxBlockers
			for o := range s.queues[e.Key].blockers(e) {
				if len(list) == full {
					break
				}
				list = append(list, Wait{Waiter: e.owner(), Blocker: o.owner(), Ticket: e.Ticket})
			}
		}
	}
	return list
}
