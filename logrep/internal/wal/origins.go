package wal

import "bytes"

// A replication stream can leave out all changes that were written under a replication origin. That is meant to skip what this node applies for other
// nodes, but a client may set an origin too. The WAL reader detects that, and capture then restarts the stream without the filter.

// prepareNameAt is the offset of the transaction's name in the data of a PREPARE record.
const prepareNameAt = 72

// origins sets k.clientOrigin if a WAL record shows that a client has used a replication origin. Capture then stops filtering its stream by origin,
// which would lose that client's changes. origins must see each record before the tracker forgets the transaction that the record ends.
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

// WatchOrigins sets the prefix of the names of this node's own prepared transactions; by default, all count as its own. A replication origin in one
// of those was set by a client, and makes ClientOrigin true. Transactions that are applied for other nodes always have an origin, and do not.
func (r *Reader) WatchOrigins(ownPrefix string) { r.tracker.ownPrefix = []byte(ownPrefix) }

// ClientOrigin reports whether the WAL has shown a transaction that a replication stream with "origin = none" would wrongly omit, in whole or in
// part: a local client's with a replication origin, or any that has records both with and without one. The caller must then decode without that
// filter.
func (r *Reader) ClientOrigin() bool { return r.tracker.clientOrigin }
