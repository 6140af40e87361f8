package capture

import "mtm"

// A logical message that was rolled back to a savepoint must not be replicated. But pgoutput labels a streamed message with the top-level
// transaction, so the status of its subtransaction cannot be looked up. A later row change in the same streamed chunk, called its witness, stands in
// for it. A chunk holds nothing that was aborted before it was sent, so the message's subtransaction encloses that of the change, or was released
// into one that does. If the change is not rolled back, then neither is the message.

// streamedMessages tracks whether a transaction that PostgreSQL streams in chunks may contain a logical message that was rolled back to a savepoint.
// pgoutput does not tell a message's subtransaction. But a rollback that undoes a message also undoes the later row changes of the same chunk, whose
// subtransactions are known.
type streamedMessages struct {
	// inChunk is true if the chunk of the transaction that PostgreSQL is now streaming has a logical message that affects what the other nodes
	// receive.
	inChunk bool
	// witness is the oldest subtransaction that has changed a row since the last logical message of the current streamed chunk, or 0. A rollback to a
	// savepoint before the message would abort it too, so it stands in for the message's own subtransaction, which pgoutput does not tell.
	witness uint32
	// noted is true if a message with the transaction's metadata (payload.PrefixNote) has followed the last other logical message of the current
	// streamed chunk.
	noted bool
	// witnesses has, for each earlier streamed chunk, the subtransaction that changed a row after the chunk's last logical message. A rollback to a
	// savepoint before the message would abort that subtransaction too, so its abort is the only sign that the message may be undone.
	witnesses map[uint32]bool
	// onNote is true if an earlier streamed chunk has a logical message that was followed only by a message with commit options, such as "wait=off".
	// The gateway writes the last of those at commit, after any rollback to a savepoint. So if no further one arrives, the first message is not
	// undone.
	onNote bool
	// unproven is true if a logical message had no later row change in its streamed chunk, so that nothing shows whether a rollback to a savepoint
	// has undone the message.
	unproven bool
	// doubtful is true if an aborted subtransaction had changed a row after a streamed logical message, so the same rollback may have undone the
	// message. The transaction must then be decoded again without streaming, which leaves out all that was rolled back.
	doubtful bool
	// lastNote is the WAL position of the transaction's latest message with commit options, such as "wait=off". The gateway writes the final one at
	// commit, so all of the transaction's rollbacks to savepoints precede that position.
	lastNote mtm.LSN
}

// add records that the chunk which PostgreSQL is streaming has a logical message. Whether a rollback to a savepoint undoes the message can be
// inferred only from what follows it, so add forgets the chunk's earlier row changes.
func (m *streamedMessages) add() { m.inChunk, m.witness, m.noted = true, 0, false }

// note records a message with the transaction's commit options, such as "wait=off", at the WAL position at. The gateway writes the final one at
// commit, when no rollback to a savepoint can follow, so earlier messages in its chunk cannot be undone any more. One that is not final proves
// nothing.
func (m *streamedMessages) note(at mtm.LSN) {
	m.unproven = m.unproven || m.onNote
	m.lastNote, m.noted, m.onNote = at, true, false
}

// change records a row change in subtransaction subxid. The oldest subtransaction that changes a row after a logical message is kept as its witness:
// if it is not rolled back, then neither is the message. The comparison allows for wraparound.
func (m *streamedMessages) change(subxid uint32) {
	if m.witness == 0 || int32(subxid-m.witness) < 0 {
		m.witness = subxid
	}
}

// endChunk is called when PostgreSQL has streamed one chunk of an open transaction. It saves the subtransaction that changed a row after the chunk's
// last logical message, or records that there is none. A rollback to a savepoint that undoes the message aborts that subtransaction too, and is
// detected by that.
func (m *streamedMessages) endChunk() {
	switch {
	case !m.inChunk:
	case m.witness != 0:
		if m.witnesses == nil {
			m.witnesses = map[uint32]bool{}
		}
		m.witnesses[m.witness] = true
	case m.noted:
		m.onNote = true
	default:
		m.unproven = true
	}
	m.inChunk = false
}

// abort records that subtransaction subxid was rolled back. If it had changed a row after a streamed logical message, the same rollback may have
// undone the message, so the transaction is flagged to be decoded again.
func (m *streamedMessages) abort(subxid uint32) { m.doubtful = m.doubtful || m.witnesses[subxid] }
