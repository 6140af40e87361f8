package wal

import "bytes"

// A replication stream can leave out all changes that were written under a replication origin. That is meant to skip what this node applies for
// other nodes, but a client may set an origin too. So the WAL reader detects a transaction that such a stream would wrongly skip, or show only
// in part.

// prepareNameAt is the offset of the transaction's name in the data of a PREPARE record.
const prepareNameAt = 72

// origins inspects a WAL record for a client's use of a replication origin. A replication stream that filters by origin, to skip what this node
// applies for others, would lose that client's changes. origins must see each record before the tracker forgets the transaction that the record ends.
func (k *tracker) origins(r *record) {
	if r.xid == 0 {
		return
	}
	t, op := k.owner(r), r.info&opMask
	t.imported = t.imported || r.imported
	t.native = t.native || !r.imported && r.manager == managerHeap && (op == heapInsert || op == heapDelete || op == heapUpdate || op == heapHotUpdate)
	if !t.imported || r.end <= k.known {
		return
	}
	switch {
	case r.manager == managerXact && op == xactPrepare:
		own := len(r.data) > prepareNameAt && bytes.HasPrefix(r.data[prepareNameAt:], k.ownPrefix)
		k.clientOrigin = k.clientOrigin || own || t.native || !r.imported
	case r.manager == managerXact && op == xactCommit:
		k.clientOrigin = k.clientOrigin || t.native || !r.imported
	case r.holdsOpen():
		k.clientOrigin = true
	}
}

// WatchOrigins tells the reader that this node's clients' prepared transactions have names that begin with ownPrefix. ClientOrigin reports a
// replication origin in those, but not in transactions applied for other nodes, which always have one. Without the call, all prepared transactions
// count as the clients'.
func (r *Reader) WatchOrigins(ownPrefix string) { r.tracker.ownPrefix = []byte(ownPrefix) }

// ClientOrigin reports whether the reader has passed the end of a transaction whose changes a replication stream with "origin = none" would wrongly
// omit, in whole or in part. That is a local client's transaction with a replication origin in any record, or any transaction that has records both
// with and without one.
func (r *Reader) ClientOrigin() bool { return r.tracker.clientOrigin }
