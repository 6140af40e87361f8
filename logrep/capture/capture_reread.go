package capture

import (
	"errors"
	"math"

	"mtm"
)

// pgoutput labels a streamed logical message with the top-level transaction, so the abort of a subtransaction does not say which
// messages it takes back. Where the order of changes does not rule that out, capture has the transaction decoded again by a stream
// that starts at its end. PostgreSQL streams nothing before the start, so it drops what was aborted by itself.

// streamedMessages tells whether a streamed transaction may hold a message that was rolled back. Subtransactions are given by their
// distance from the top-level transaction id, which grows in the order in which they first wrote.
type streamedMessages struct {
	top      uint32
	present  bool    // there is a message that matters
	lowest   uint32  // of the subtransactions that have changed a row since the last one
	doubtful bool    // a message may have been rolled back
	lastNote mtm.LSN // the gateway's note is the last thing before the message that holds a transaction open
}

// add notes a message.
func (m *streamedMessages) add() { m.present, m.lowest = true, math.MaxUint32 }

// change notes a change of a row in subxid.
func (m *streamedMessages) change(subxid uint32) { m.lowest = min(m.lowest, subxid-m.top) }

// abort notes the abort of subxid. If an older subtransaction changed a row after the message, then either subxid began later than the
// message, or it had been released, and the older one is aborted with it and tested in its turn.
func (m *streamedMessages) abort(subxid uint32) {
	m.doubtful = m.doubtful || m.present && subxid-m.top <= m.lowest
}

var errDoubtfulMessages = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "cannot tell which logical messages of the transaction were rolled back to a savepoint",
	Hint: "Emit the messages after the last ROLLBACK TO SAVEPOINT or exception, or use no temporary objects, NOTIFY or WITH HOLD in this transaction.",
}

// reread drops t, and ends the stream so that the next one starts at.
func (s *captureStream) reread(t *capturedTxn, at mtm.LSN) error {
	s.cfg.Log.Debug("decoding a transaction again, to learn which of its logical messages were rolled back", "xid", t.messages.top)
	s.resume.at = max(s.resume.at, at)
	return errors.Join(t.abort(), errRestart)
}

// rereadOpen does that for a transaction that a session holds open, or refuses it if that would not help.
func (s *captureStream) rereadOpen(t *capturedTxn) error {
	var err error
	if t.messages.lastNote > s.resume.at {
		err = s.reread(t, t.messages.lastNote)
	} else {
		s.decoded(t.open)
		s.sink.Refused(t.open, 0, errDoubtfulMessages)
		err = t.abort()
	}
	t.out = nil
	return err
}
