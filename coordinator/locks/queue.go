package locks

import (
	"iter"
	"slices"

	"mtm"
)

// entry is a claim as the master keeps it.
type entry struct {
	mtm.LockClaim
	node   mtm.NodeID
	probe  uint64      // of a try that could not be granted at once (K6)
	probed mtm.NodeSet // who must repeat that number before it is denied
}

func (e *entry) owner() mtm.LockOwner { return mtm.LockOwner{Node: e.node, PID: e.PID} }

// queue is the entries of one key, in the order of their arrival.
type queue []*entry

// blockers yields what e waits for: other owners' conflicting locks, and their conflicting requests ahead of it. As in PostgreSQL, an
// owner that holds the key does not queue behind those who wait for it, and nobody does for a row.
func (q queue) blockers(e *entry) iter.Seq[*entry] {
	return func(yield func(*entry) bool) {
		queues := e.Key.Row == 0 && !slices.ContainsFunc(q, func(o *entry) bool { return o.Held && o.owner() == e.owner() })
		for _, o := range q {
			queues = queues && o != e
			if o.owner() != e.owner() && o.Mode.Conflicts(e.Mode) && (o.Held || queues && !o.Try) && !yield(o) {
				return
			}
		}
	}
}

func (q queue) blocked(e *entry) bool {
	for range q.blockers(e) {
		return true
	}
	return false
}
