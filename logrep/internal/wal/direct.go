package wal

import (
	"bytes"
	"slices"

	"mtm"
)

// Logical decoding leaves out a transaction that has changed only large objects. So the WAL reader detects such transactions when they commit without
// mtm, and so on this node alone. They were not prepared, and lack the marker that mtm writes into each transaction that it commits without PREPARE:
// a client's that cannot be prepared (held open), or its own for recovery or repair.

// recoveredPrefix begins the row of mtm.said that identifies a transaction of recovery or repair. openPrefix begins the logical message that
// identifies a held-open transaction.
const (
	recoveredPrefix = "mtm.recovered"
	openPrefix      = mtm.OpenPrefix + "\x00"

	messageHeader = 24 // the bytes in a logical message's record before its prefix
	maxUnsent     = 64
)

// vouched flags r's transaction as committed by mtm, and not on a direct connection, if r is the marker that mtm writes into a transaction that it
// does not prepare: a client's that stays open while the other nodes prepare it, or its own for recovery or repair.
func (k *tracker) vouched(r *record) {
	row := r.manager == managerHeap && len(r.blockData) > prefixAt && bytes.HasPrefix(r.blockData[prefixAt:], []byte(recoveredPrefix))
	if t := k.owner(r); t != nil && (row || r.holdsOpen()) {
		t.vouched = true
	}
}

// holdsOpen reports whether r is the logical message that identifies a held-open transaction: one that PostgreSQL cannot prepare, and that its
// session keeps open while the other nodes prepare its changes.
func (r *record) holdsOpen() bool {
	return r.manager == managerMessage && len(r.data) > messageHeader && bytes.HasPrefix(r.data[messageHeader:], []byte(openPrefix))
}

// noteUnsent handles the commit record of a transaction that was not prepared. If the transaction changed large objects without mtm, its end is
// added to k.unsent.
func (k *tracker) noteUnsent(r *record) {
	t := k.open[r.xid]
	if t == nil || t.vouched || r.end <= k.known || len(k.unsent) == maxUnsent {
		return
	}
	if slices.ContainsFunc(t.catalog.entries, func(e CatalogEntry) bool {
		return !t.aborted[e.xid] && (e.Op == Paged || e.Op != Created && e.File.Database == k.database && e.File.Node == k.objects)
	}) {
		k.unsent = append(k.unsent, r.end)
	}
}

// Unsent returns the end positions, up to lsn, of the transactions that have committed changes of large objects on this node alone. It returns
// each position only once.
func (r *Reader) Unsent(lsn mtm.LSN) (ends []mtm.LSN) {
	k := r.tracker
	for len(k.unsent) > 0 && k.unsent[0] <= lsn {
		ends, k.unsent = append(ends, k.unsent[0]), k.unsent[1:]
	}
	return ends
}
