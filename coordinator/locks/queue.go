package locks

import (
	"iter"
	"slices"

	"mtm/internal/mtm"
)

// entry is the master's record of one claim.
type entry struct {
	mtm.LockClaim
	node mtm.NodeID
	// probe numbers the probe for a try that could not be granted at once (K6), and is 0 otherwise.
	probe uint64
	// probed are the nodes that block this try, and must all answer the probe before the try is denied.
	probed mtm.NodeSet
	// recalled is true for a turn whose holder has been told that a request waits for it.
	recalled bool
	serial   uint64 // of a mark, in the order of arrival
}

func (e *entry) owner() mtm.LockOwner { return mtm.LockOwner{Node: e.node, PID: e.PID} }

// queue holds the granted and the waiting entries of one lock key, in the order of their arrival.
type queue []*entry

// blockers yields the entries that e waits for: other owners' conflicting locks, and their conflicting requests ahead of e. As in PostgreSQL, an
// owner that already holds the key does not queue behind waiting requests, and neither does a request for a row lock.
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
