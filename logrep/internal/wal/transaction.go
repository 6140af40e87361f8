package wal

import (
	"slices"

	"mtm"
)

// Transaction is what an open or prepared transaction has done. Its methods leave out what was rolled back to a savepoint.
type Transaction struct {
	xid     uint32
	subs    []uint32        // its subtransactions that have written a record
	aborted map[uint32]bool // those that were rolled back

	locks     heldLocks
	exclusive []exclusiveLock
	catalog   []CatalogWrite
}

type exclusiveLock struct{ xid, relation uint32 }

// CatalogWrite is the insertion or deletion of a row version in a catalog, or in a table with user_catalog_table. An update is both.
type CatalogWrite struct {
	LSN     mtm.LSN
	XID     uint32 // of the subtransaction
	File    File
	TID     TID
	Deleted bool
}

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

// CatalogWrites lists its writes to catalogs, in order.
func (t *Transaction) CatalogWrites() []CatalogWrite {
	return slices.DeleteFunc(slices.Clone(t.catalog), func(w CatalogWrite) bool { return t.aborted[w.XID] })
}
