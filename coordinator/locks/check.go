package locks

import "fmt"

// Check returns an invariant that the master's state breaks, or nil: no two owners hold conflicting locks, and each queue has exactly the claims
// that the members have reported for its key.
func (m *Manager) Check() error {
	s := m.master
	if s == nil {
		return nil
	}
	queued, reported := 0, 0
	for key, q := range s.queues {
		queued += len(q)
		for _, e := range q {
			if e.Key != key || s.members[e.node].entries[e.Ticket] != e {
				return fmt.Errorf("ticket %d of node %d is queued, but not reported", e.Ticket, e.node)
			}
			if !e.Held {
				continue
			}
			for o := range q.blockers(e) {
				return fmt.Errorf("ticket %d of node %d and ticket %d of node %d hold conflicting locks", e.Ticket, e.node, o.Ticket, o.node)
			}
		}
	}
	for _, member := range s.members {
		reported += len(member.entries)
	}
	if queued != reported {
		return fmt.Errorf("%d claims of locks are reported, but %d are queued", reported, queued)
	}
	return nil
}
