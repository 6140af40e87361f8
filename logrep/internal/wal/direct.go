package wal

import (
	"bytes"
	"slices"

	"mtm/internal/mtm"
)

// Logical decoding leaves out a transaction that has changed only large objects. So the WAL reader detects such a transaction if it bypasses mtm, and
// commits on this node alone: it is not prepared, and has no identifying row or message of mtm. mtm writes one into each transaction that it commits
// without PREPARE, which are clients' transactions that PostgreSQL cannot prepare, and its own transactions for recovery or repair.

// These prefixes identify, in the WAL, the transactions that mtm commits without PREPARE. recoveredPrefix is in a row that mtm inserts when it
// applies missed commits or repairs data. openPrefix is in a logical message in a client's transaction that PostgreSQL cannot prepare, as after
// NOTIFY.
const (
	recoveredPrefix = "mtm.recovered"
	openPrefix      = mtm.OpenPrefix + "\x00"

	messageHeader = 24 // the bytes in a logical message's record before its prefix
	maxUnsent     = 64
)

// vouched checks whether r is the row or message that mtm writes into a transaction which it commits without PREPARE, as after NOTIFY or in recovery.
// It flags the transaction, so that its changes of large objects are not reported to the operator as having bypassed replication.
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

// noteUnsent handles the commit record of a transaction that was not prepared. If the transaction bypassed mtm and changed large objects, the change
// is on this node only. The record's end position is then queued in k.unsent, so that capture can alert the operator.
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
