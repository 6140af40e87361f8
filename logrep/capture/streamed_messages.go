package capture

import "mtm"

// pgoutput labels a streamed logical message with the top-level transaction, so the status of the message's subtransaction cannot be looked up.
// But a chunk holds nothing that was aborted before it was sent. So a message survives if a later row change of the same chunk survives, called
// its witness: the message's subtransaction encloses that of the change, or was released into one that does.

// streamedMessages tracks whether a streamed transaction may contain a logical message that was rolled back to a savepoint. A message is known
// to survive if its witness does, which is a later row change in the same chunk.
type streamedMessages struct {
	inChunk   bool            // the current chunk has a message that affects the payload
	witness   uint32          // the oldest subtransaction that has changed a row in this chunk since the last such message, or 0
	noted     bool            // a note (payload.PrefixNote) has followed that message in this chunk
	witnesses map[uint32]bool // the witnesses of the messages in earlier chunks
	onNote    bool            // the only witness of an earlier chunk's message is the latest note
	unproven  bool            // a message has no witness
	doubtful  bool            // a witness was aborted
	lastNote  mtm.LSN         // the position of the latest note; the final one is the gateway's, and no rollback to a savepoint follows it
}

// add records that the current chunk has a logical message, which has no witness yet.
func (m *streamedMessages) add() { m.inChunk, m.witness, m.noted = true, 0, false }

// note records a logical message with payload.PrefixNote at the WAL position at.
func (m *streamedMessages) note(at mtm.LSN) {
	m.unproven = m.unproven || m.onNote
	m.lastNote, m.noted, m.onNote = at, true, false
}

// change records a row change in subxid, and keeps the oldest such subtransaction as the witness. The comparison allows for wraparound.
func (m *streamedMessages) change(subxid uint32) {
	if m.witness == 0 || int32(subxid-m.witness) < 0 {
		m.witness = subxid
	}
}

// endChunk is called at the end of a streamed chunk. It saves the witness of the chunk's messages, or records that they have none.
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

// abort records that subxid was aborted. If subxid is the witness of a message, that message may have been rolled back too.
func (m *streamedMessages) abort(subxid uint32) { m.doubtful = m.doubtful || m.witnesses[subxid] }
