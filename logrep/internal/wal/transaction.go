package wal

import "slices"

// Transaction is what an open or prepared transaction has done. Its methods leave out what was rolled back to a savepoint.
type Transaction struct {
	changesRows bool // the transaction has written a heap record, so its database needs decoding when it commits
	imported    bool // a record has a replication origin, so a stream that filters by origin omits at least part of the transaction
	native      bool // a row change has no replication origin, so the transaction is not just another node's that is applied here

	xid     uint32
	subs    []uint32        // the subtransactions that have written a record
	aborted map[uint32]bool // the subtransactions that were rolled back

	emitters []uint32 // the transaction or subtransactions that have written a client's logical message

	locks     heldLocks
	taken     takenLog
	exclusive []exclusiveLock
	catalog   catalogLog
	// vouched is true if the WAL shows that this transaction does not bypass mtm, although it will commit without PREPARE. It is either a client's
	// transaction that PostgreSQL cannot prepare, as after NOTIFY, or one in which mtm applies missed commits or repairs data.
	vouched  bool
	prepared bool

	retires retiredLog
	// retiredBefore is how many committed renames and drops of objects the reader had seen since its start, when this transaction wrote its first WAL
	// record. Later ones are concurrent with this transaction, and may invalidate names in its DDL or in its regclass and enum values.
	retiredBefore int
}

type exclusiveLock struct{ xid, relation uint32 }

// Exclusive lists the OIDs of the relations that the transaction has locked in ACCESS EXCLUSIVE mode.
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
