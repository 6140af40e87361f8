package capture

import "mtm"

// pgoutput labels a streamed logical message with the top-level transaction, so nobody can be asked about its subtransaction. But a chunk
// holds nothing that was aborted before it was sent. So a message survives if a later change of the same chunk does, its witness: the
// message's subtransaction encloses that of the change, or was released into one that does.

// streamedMessages tells whether a streamed transaction may hold a message that was rolled back.
type streamedMessages struct {
	inChunk   bool            // this chunk has a message that matters
	witness   uint32          // the oldest subtransaction that has changed a row in this chunk since the last one; 0: none
	noted     bool            // a note has followed it in this chunk
	witnesses map[uint32]bool // of earlier chunks
	onNote    bool            // the witness of an earlier chunk is the last note
	unproven  bool            // a message has no witness
	doubtful  bool            // a witness was aborted
	lastNote  mtm.LSN         // in the end it is the gateway's, after which the client cannot roll back to a savepoint
}

// add notes a message.
func (m *streamedMessages) add() { m.inChunk, m.witness, m.noted = true, 0, false }

// note notes a message with payload.PrefixNote.
func (m *streamedMessages) note(at mtm.LSN) {
	m.unproven = m.unproven || m.onNote
	m.lastNote, m.noted, m.onNote = at, true, false
}

// change notes a change of a row in subxid. Transaction ids wrap around.
func (m *streamedMessages) change(subxid uint32) {
	if m.witness == 0 || int32(subxid-m.witness) < 0 {
		m.witness = subxid
	}
}

// endChunk notes the end of a chunk.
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

// abort notes the abort of subxid.
func (m *streamedMessages) abort(subxid uint32) { m.doubtful = m.doubtful || m.witnesses[subxid] }
