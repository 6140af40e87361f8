package wal

import "bytes"

// A stream can leave out all that was written under a replication origin. That is what this node applies for others, but a client may set
// an origin too. So the reader notices a transaction that such a stream must not miss, or would show only in part.

// prepareNameAt is where a PREPARE's record has the transaction's name.
const prepareNameAt = 72

// origins takes each record, before the tracker forgets the transaction that it ends.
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

// WatchOrigins has the reader take the prepared transactions whose names begin so for those of this node's clients. Without it, all are.
func (r *Reader) WatchOrigins(ownPrefix string) { r.tracker.ownPrefix = []byte(ownPrefix) }

// ClientOrigin reports whether the reader has passed the end of such a transaction: a client's that has any record with an origin, or
// another that has some with and some without.
func (r *Reader) ClientOrigin() bool { return r.tracker.clientOrigin }
