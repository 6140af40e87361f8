package wal

import "slices"

// Transaction is what an open or prepared transaction has done. Its methods leave out what was rolled back to a savepoint.
type Transaction struct {
	changesRows bool // in any database
	imported    bool // a record of it has a replication origin
	native      bool // a change of a row has none

	xid     uint32
	subs    []uint32        // its subtransactions that have written a record
	aborted map[uint32]bool // those that were rolled back

	locks     heldLocks
	taken     takenLog
	exclusive []exclusiveLock
	catalog   catalogLog
	vouched   bool // it says that it is mtm's own work
	prepared  bool

	retires       retiredLog
	retiredBefore int // the end of tracker.retired at its first record
}

type exclusiveLock struct{ xid, relation uint32 }

// Exclusive lists the OIDs of the relations that it has locked in ACCESS EXCLUSIVE mode.
func (t *Transaction) Exclusive() []uint32 {
	var relations []uint32
	for _, l := range t.exclusive {
		if !t.aborted[l.xid] {
			relations = append(relations, l.relation)
		}
	}
	slices.Sort(relations)
	return slices.Compact(relations)
}
