package wal

import (
	"bytes"
	"slices"

	"mtm"
)

// Logical decoding leaves out a transaction that has changed only large objects. So the reader notices those that commit without
// mtm: they are not prepared, and do not say that they are held open, recovered or repaired.

// vouchPrefix begins the row of mtm.said with which recovery and repair announce themselves, and openPrefix is that of a held-open transaction's message.
const (
	vouchPrefix = "mtm.recovered"
	openPrefix  = mtm.OpenPrefix + "\x00"

	messageHeader = 24 // of a logical message's record, before its prefix
	maxUnsent     = 64
)

// vouched takes a record that may be one of those.
func (k *tracker) vouched(r *record) {
	row := r.manager == managerHeap && len(r.blockData) > prefixAt && bytes.HasPrefix(r.blockData[prefixAt:], []byte(vouchPrefix))
	if t := k.owner(r); t != nil && (row || r.holdsOpen()) {
		t.vouched = true
	}
}

// holdsOpen reports whether r is the message of a held-open transaction.
func (r *record) holdsOpen() bool {
	return r.manager == managerMessage && len(r.data) > messageHeader && bytes.HasPrefix(r.data[messageHeader:], []byte(openPrefix))
}

// committing takes the record of a commit that was not prepared.
func (k *tracker) committing(r *record) {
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

// Unsent gives the end of each transaction up to lsn that has committed a change of large objects on this node alone, once.
func (r *Reader) Unsent(lsn mtm.LSN) (ends []mtm.LSN) {
	k := r.tracker
	for len(k.unsent) > 0 && k.unsent[0] <= lsn {
		ends, k.unsent = append(ends, k.unsent[0]), k.unsent[1:]
	}
	return ends
}
