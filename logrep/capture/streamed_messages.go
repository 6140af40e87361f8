package capture

import "mtm/internal/mtm"

// A logical message that was rolled back to a savepoint must not be replicated, but pgoutput does not tell a streamed message's subtransaction. It
// does tell those of row changes. A streamed chunk holds nothing that was aborted before it was sent, so a rollback that undoes a message comes after
// the whole chunk, and also undoes the chunk's later row changes. If one of those survives, so does the message. When in doubt, capture decodes the
// transaction again without streaming, which omits all that was rolled back.

// streamedMessages tracks whether a transaction that PostgreSQL streams in chunks may contain a logical message that was rolled back to a savepoint,
// and so must be decoded again without streaming. pgoutput does not tell a message's subtransaction, so those of later row changes are used.
type streamedMessages struct {
	// inChunk is true if the chunk that PostgreSQL is now streaming has a client's logical message or commit option. Capture must then make sure that
	// no rollback to a savepoint undoes it.
	inChunk bool
	// witness is the oldest subtransaction, and so the likeliest to survive, that has changed a row since the current streamed chunk's last logical
	// message, or 0. If it is never rolled back, then neither is the message, which can then be replicated.
	witness uint32
	// noted is true if the current streamed chunk has a message with commit options (payload.PrefixNote) after its last other logical message. If the
	// former was written at COMMIT, no rollback to a savepoint can have undone the latter.
	noted bool
	// witnesses has, for each streamed chunk with a logical message, a subtransaction that changed a row after the message. If one of them aborts,
	// the message may be undone too, and the transaction is decoded again without streaming.
	witnesses map[uint32]bool
	// onNote is true if a streamed logical message is safe from rollbacks to savepoints only provided that the commit options which followed it in
	// its chunk were those written at COMMIT. If more options arrive, they were not, and the message counts as possibly rolled back.
	onNote bool
	// unproven is true if nothing shows whether a rollback to a savepoint has undone a streamed logical message. The transaction is then decoded
	// again without streaming, unless the commit log shows that no later transaction ID has aborted.
	unproven bool
	// doubtful is true if an aborted subtransaction had changed a row after a streamed logical message, so the same rollback may have undone the
	// message. The transaction must then be decoded again without streaming, which leaves out all that was rolled back.
	doubtful bool
	// lastNote is the WAL position of the transaction's latest message with commit options, which the gateway writes at COMMIT, after all rollbacks
	// to savepoints. If a transaction that cannot be prepared must be decoded again, the new stream starts there.
	lastNote mtm.LSN
}

// add records that the chunk which PostgreSQL is streaming has a logical message. Only a later row change that survives can show that the message was
// not rolled back to a savepoint, so add resets the evidence collected for earlier messages.
func (m *streamedMessages) add() { m.inChunk, m.witness, m.noted = true, 0, false }

// note records a message with the transaction's commit options, such as "wait=off", at the WAL position at. The last one is written at COMMIT, so
// logical messages that were streamed together with it cannot be rolled back to a savepoint. Those that relied on an earlier one are in doubt again.
func (m *streamedMessages) note(at mtm.LSN) {
	m.unproven = m.unproven || m.onNote
	m.lastNote, m.noted, m.onNote = at, true, false
}

// change remembers the oldest subtransaction that has changed a row since the last streamed logical message, allowing for wraparound. A rollback to a
// savepoint before the message would undo that change too, so if the subtransaction survives, the message can be replicated.
func (m *streamedMessages) change(subxid uint32) {
	if m.witness == 0 || int32(subxid-m.witness) < 0 {
		m.witness = subxid
	}
}

// endChunk is called when PostgreSQL has streamed one chunk of an open transaction. It saves the evidence that will show whether the chunk's logical
// messages survive: any rollback to a savepoint that undoes them also aborts the subtransaction of a later row change. Without evidence, the
// transaction may have to be decoded again.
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
