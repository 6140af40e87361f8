package session

import (
	"encoding/binary"
	"fmt"

	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

const (
	// batchLimit is the most bytes of a request that are kept for a retry, and the most bytes of messages that are planned together.
	batchLimit = 64 << 10
	// maxMessages is the most messages of a client's pipeline that are buffered before the session runs them. A longer pipeline runs in parts.
	maxMessages = 1000
)

// receiver groups the methods of the session's state machine that read the client's messages and start its requests.
type receiver struct{ *Session }

// mayBegin reports whether the client's next message may be read. A new request begins only when the whole response to the previous one has been
// taken from the buffer to be written to the client.
func (s receiver) mayBegin() bool { return s.request.begun || s.out.Due() == 0 }

// receive is the session's state between the client's messages. It first does any work that is due, such as rolling back a transaction that has lost
// a conflict, and then handles the next messages.
func (s receiver) receive() {
	s.in.workMayBeDue, s.plan.Node = false, s.env.Node()
	if s.startPendingWork() {
		return
	}
	for s.end.cause == nil && s.pg.Mode != backend.CopyIn && s.mayBegin() {
		if s.in.relay(&s.pg); !s.in.has(5) {
			s.awaitInput()
			return
		}
		typ, size, err := wire.Header(s.in.bytes())
		if err != nil {
			closer(s).fail(wire.ProtocolError(err.Error()))
			return
		}
		if !s.message(typ, size) {
			return
		}
	}
	s.await(forClient, s.bound.receive)
}

// awaitInput waits for more bytes from the client, or ends the session if the client has disconnected.
func (s receiver) awaitInput() {
	if s.in.gone {
		s.end.leave()
	}
	s.await(forClient, s.bound.receive)
}

// startPendingWork starts the first task that must precede the client's next message, such as rolling back an aborted block or restoring the
// read-only default. It reports whether it started one.
func (s receiver) startPendingWork() bool {
	c, st := &s.conflict, &s.plan.State
	between := !s.request.begun
	// If the gateway cancelled a statement because a remote transaction needs its locks, but the statement finished first, the error is still
	// pending. The transaction must then be rolled back here, to release those locks.
	cause, aborted := c.cause, c.rollbackDue && s.pg.Idle() || between && c.cause != nil && st.Status == plan.InBlock
	if aborted || between {
		c.cause, c.rollbackDue = nil, false
	}
	if aborted && st.Began {
		s.replaceBlock(cause)
		return true
	}
	if !between {
		return false
	}
	s.cancel.byClient, s.cancel.slow = false, false
	if st.Status == plan.Idle {
		st.EndTransaction()
	}
	if st.Settings.GuardOff && st.Status != plan.Failed {
		s.guardAgain()
		return true
	}
	if st.Status == plan.Idle {
		if steps := st.SaveSettings(); steps != nil {
			s.ask(func() { s.rollback(s.bound.receive) }, steps...)
			return true
		}
	}
	for _, f := range s.plan.Features {
		if job := f.Chore(st, plan.BetweenRequests); job != nil {
			s.call(Run{job}, func(Result) { s.then(s.bound.receive) })
			return true
		}
	}
	if e := s.env.Dismissal(st.Status == plan.Idle); e != nil {
		closer(s).dismiss(e)
		return true
	}
	return false
}

// guardAgain turns default_transaction_read_only on again after the client has turned it off, so that only transactions that the gateway begins READ
// WRITE can write. Nothing may run before that, because a SELECT that writes would commit on this node alone.
func (s receiver) guardAgain() {
	s.askUntil(plan.GuardOn, func() bool { return !s.plan.Settings.GuardOff || s.plan.Status == plan.Failed }, func() {
		if s.plan.Status == plan.Failed {
			// The client turned default_transaction_read_only off in its block, and the gateway's SET to turn it on again has failed and aborted the
			// block. The rollback will restore the setting, but the client must learn why the block failed.
			s.conflict.unreportedError = s.result.err
		}
		s.then(s.bound.receive)
	})
}

// message handles the client's next protocol message. It returns true if the session can go on reading messages, and false if it has begun other work
// or must wait.
func (s receiver) message(typ byte, size int) bool {
	r := &s.request
	gathers := typ == 'P' || typ == 'B' || typ == 'D' || typ == 'E' || typ == 'C'
	switch copies := typ == 'd' || typ == 'c' || typ == 'f'; {
	case typ == 'X':
		s.end.leave()
		return true
	case !gathers && !copies && typ != 'Q' && typ != 'F' && typ != 'S' && typ != 'H':
		closer(s).fail(wire.ProtocolError(fmt.Sprint("invalid frontend message type ", typ)))
	case r.skipped && typ != 'S':
		s.in.stream(size, dropped)
		return true
	case typ != 'S' && s.endsBefore(nil):
		r.apart = true
		s.check(atSync)
	case typ == 'S' || typ == 'H':
		r.skipped = false
		s.begin(plan.Batch)
		s.in.stream(size, dropped)
		s.in.relay(&s.pg)
		s.check(end(typ))
	case len(r.messages) > 0 && !gathers:
		s.check(atFlush)
	case len(r.messages) > 0 && (len(r.bytes)+size > batchLimit || len(r.messages) >= maxMessages):
		s.check(atLimit)
	case copies, r.script != nil && r.script.failed:
		// Drop the remaining data of a failed COPY, and the messages that PostgreSQL would skip after an error.
		s.in.stream(size, dropped)
		return true
	case gathers:
		return s.gather(typ, size)
	case r.script != nil:
		r.script.interrupted()
	case typ == 'Q':
		s.query(size)
	default:
		s.functionCall(size)
	}
	return false
}

// begin starts a new client request in the given protocol form, and resets the per-request state. It does nothing if a request is already under way.
func (s receiver) begin(form plan.Form) {
	if r := &s.request; !r.begun {
		if s.plan.Status == plan.Idle || s.history.onlyBegan {
			s.plan.Observe(plan.Event{Kind: plan.NoSnapshot})
		}
		r.begun, r.form, s.history.onlyBegan, s.result = true, form, false, result{}
		s.out.NewRequest()
	}
}

// gather buffers an extended-protocol message until the request is complete enough to plan. Of a long Bind, it buffers only the start, and runs the
// gathered messages at once. It reports whether the session is still in the state receive.
func (s receiver) gather(typ byte, size int) bool {
	head := size
	if typ == 'B' && size > batchLimit {
		head = wire.ReadBuffer
	}
	if !s.in.has(head) {
		s.awaitInput()
		return false
	}
	if typ == 'B' && s.endsBefore(s.in.bytes()[:head]) {
		s.request.apart = true
		s.check(atSync)
		return false
	}
	s.begin(plan.Batch)
	if !s.request.add(s.in.take(head), &s.plan, s.env.Split) {
		closer(s).fail(wire.ProtocolError("invalid message format"))
		return false
	}
	if s.names.resolve(&s.request, s.pg.Owed(), &s.plan.State); head < size {
		s.request.messages[len(s.request.messages)-1].long = true
		s.in.stream(size-head, undecided)
		s.check(atLimit)
	}
	return head == size
}

// query reads a simple Query message. If the text is too long for the lexer, only its beginning is examined.
func (s receiver) query(size int) {
	long, r := size > statement.MaxText+6, &s.request
	if long && s.in.has(wire.ReadBuffer) && plan.CallHead(string(s.in.bytes()[5:wire.ReadBuffer])) != "" {
		long = false // a call with hooks is sent under another name
	}
	if !long && !s.in.has(size) || long && !s.in.has(wire.ReadBuffer) {
		s.awaitInput()
		return
	}
	s.begin(plan.Query)
	if long {
		st := plan.Unread
		if _, control := statement.Control(string(s.in.bytes()[5:wire.ReadBuffer])); control {
			st = plan.Unreadable
		}
		s.in.take(5)
		s.in.stream(size-5, undecided)
		r.stmts = append(r.stmts, st)
		r.addUnread(nil, size-5)
		s.check(atSync)
		return
	}
	body := s.in.take(size)[5:]
	text, rest, ok := wire.Cut(body)
	if !ok {
		closer(s).fail(wire.ProtocolError("invalid string in message"))
		return
	}
	if r.stmts, ok = s.plan.Read(r.stmts, string(text), s.env.Split); len(rest) > 0 {
		r.stmts, ok = append(r.stmts[:0], plan.Refused(wire.ProtocolError("invalid message format"))), false
	}
	if ok || r.stmts[0].Source != "" {
		r.messages = append(r.messages, message{typ: 'Q', to: len(r.stmts)})
	} else {
		r.addUnread(body, len(body))
	}
	r.size = size
	s.check(atSync)
}

// functionCall reads a message of the fast-path interface, which large objects use.
func (s receiver) functionCall(size int) {
	head, r := min(size, 9), &s.request
	if !s.in.has(head) {
		s.awaitInput()
		return
	}
	s.begin(plan.Query)
	r.bytes = append(r.bytes, s.in.take(head)...)
	s.in.stream(size-head, undecided)
	st := plan.Unread
	if head == 9 {
		st = plan.FastPath(binary.BigEndian.Uint32(r.bytes[5:]))
	}
	r.stmts, r.messages = append(r.stmts, st), append(r.messages, message{typ: 'F', n: head, to: 1, long: true})
	s.check(atSync)
}

// copyMessage handles the client's next message during COPY FROM STDIN. It is called from any state that waits for PostgreSQL or the client, and
// reports whether it made progress.
func (s receiver) copyMessage() bool {
	if !s.in.has(5) {
		if s.in.gone {
			s.end.leave()
		}
		return s.in.gone
	}
	switch typ, size, err := wire.Header(s.in.bytes()); {
	case err != nil:
		closer(s).cut(wire.ProtocolError(err.Error()))
	case typ == 'c' || typ == 'f':
		s.pg.Mode = backend.Normal // what comes next is not for this COPY, even if PostgreSQL has not answered yet
		fallthrough
	case typ == 'd':
		s.in.stream(size, passed)
	case typ == 'H' || typ == 'S': // PostgreSQL ignores Flush and Sync during COPY
		s.in.stream(size, dropped)
	case typ == 'X':
		s.end.leave()
	default:
		closer(s).cut(wire.ProtocolError(fmt.Sprint("unexpected message type during COPY from stdin: ", typ)))
	}
	return true
}
