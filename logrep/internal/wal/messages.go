package wal

import (
	"bytes"
	"slices"

	"mtm/logrep/payload"
)

// transactionalAt is the offset, in a logical message's record, of the flag that makes the message part of its transaction.
const transactionalAt = 4

// message notes a client's transactional logical message. No lock and no counter shows one, so only the WAL can tell that a transaction which
// wrote no replicated row has something for the other nodes.
func (k *tracker) message(r *record) {
	t := k.owner(r)
	if t == nil || len(r.data) <= messageHeader || r.data[transactionalAt] == 0 {
		return
	}
	prefix, _, _ := bytes.Cut(r.data[messageHeader:], []byte{0})
	if payload.ReservedPrefix(string(prefix)) {
		return
	}
	if last := len(t.emitters) - 1; last < 0 || t.emitters[last] != r.xid {
		t.emitters = append(t.emitters, r.xid)
	}
}

// Emits reports whether the transaction has a client's logical message.
func (t *Transaction) Emits() bool {
	return slices.ContainsFunc(t.emitters, func(xid uint32) bool { return !t.aborted[xid] })
}
