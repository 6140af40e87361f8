package capture

import "mtm"

// pgoutput labels a streamed logical message with the top-level transaction, so the status of the message's subtransaction cannot be looked up.
// But a chunk holds nothing that was aborted before it was sent. So a message survives if a later row change of the same chunk survives, called
// its witness: the message's subtransaction encloses that of the change, or was released into one that does.

// streamedMessages tracks whether a streamed transaction may contain a logical message that was rolled back to a savepoint. A message is known
// to survive if its witness does, which is a later row change in the same chunk.
type streamedMessages struct {
	// inChunk is true if the chunk of the transaction that PostgreSQL is now streaming has a logical message that affects what the other nodes
	// receive.
	inChunk bool
	// witness is the oldest subtransaction that has changed a row since the last logical message of the current streamed chunk, or 0. If that
	// subtransaction is not rolled back, then neither is the message.
	witness uint32
	// noted is true if a message with the transaction's metadata (payload.PrefixNote) has followed the last other logical message of the current
	// streamed chunk.
	noted bool
	// witnesses has the subtransactions that changed a row after a logical message in an earlier streamed chunk. If one of them is aborted, that
	// message may have been rolled back too.
	witnesses map[uint32]bool
	// onNote is true if a logical message of an earlier streamed chunk was followed by no row change, only by the latest metadata message
	// (payload.PrefixNote). That proves it was not rolled back only if no further metadata message arrives.
	onNote bool
	// unproven is true if a logical message had no later row change in its streamed chunk, so that nothing shows whether a rollback to a savepoint
	// has undone the message.
	unproven bool
	// doubtful is true if a subtransaction that changed a row after a logical message was aborted. The message may have been rolled back too, so the
	// transaction must be decoded again.
	doubtful bool
	// lastNote is the WAL position of the transaction's latest metadata message (payload.PrefixNote). The gateway writes the final one at commit, and
	// no rollback to a savepoint follows it.
	lastNote mtm.LSN
}

// add records that the chunk which PostgreSQL is streaming has a logical message. No later row change shows yet that the message survives.
func (m *streamedMessages) add() { m.inChunk, m.witness, m.noted = true, 0, false }

// note records a message with the transaction's metadata (payload.PrefixNote) at the WAL position at. No rollback to a savepoint follows the final
// such message, so only that one can prove that the logical messages before it survive.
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

// endChunk is called when PostgreSQL has streamed one chunk of an open transaction. It saves the subtransaction whose survival would prove that the
// chunk's logical messages were not rolled back, or records that there is none.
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

// abort records that subtransaction subxid was aborted. If its row change was the evidence that an earlier logical message survives, that message may
// have been rolled back too.
func (m *streamedMessages) abort(subxid uint32) { m.doubtful = m.doubtful || m.witnesses[subxid] }
