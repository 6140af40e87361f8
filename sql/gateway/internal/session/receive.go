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
	batchLimit  = 64 << 10 // bytes of a request that is kept to be run again, and of messages that are looked at together
	maxMessages = 1000     // that are looked at together
)

// receiver is the states that read the client's messages.
type receiver struct{ *Session }

// mayBegin reports whether the next message may be read: a request begins when the driver has taken the answer to the one before.
func (s receiver) mayBegin() bool { return s.request.begun || s.out.Due() == 0 }

// receive does what is due, and then deals with the client's next message.
func (s receiver) receive() {
	s.in.stirred, s.plan.Node = false, s.env.Node()
	if s.tidy() {
		return
	}
	for s.end.cause == nil && s.pg.Mode != backend.CopyIn && s.mayBegin() {
		if s.in.relay(&s.pg); !s.in.has(5) {
			s.starve()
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

// starve waits for more of the client's bytes, if any can come.
func (s receiver) starve() {
	if s.in.gone {
		s.end.leave()
	}
	s.await(forClient, s.bound.receive)
}

// tidy begins what must precede the next message, and reports whether there was something.
func (s receiver) tidy() bool {
	c, st := &s.conflict, &s.plan.State
	between := !s.request.begun
	// Between requests, a cause that is left over is that of a cancel request which came too late for its statement.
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

// guardAgain puts up the guard that the client has taken down. Without it nothing may run: a read that writes would commit here alone.
func (s receiver) guardAgain() {
	s.insist(plan.GuardOn, func() bool { return !s.plan.Settings.GuardOff || s.plan.Status == plan.Failed }, func() {
		if s.plan.Status == plan.Failed { // the SET is undone with the client's block, and the client is told why that failed
			s.conflict.untold = s.result.err
		}
		s.then(s.bound.receive)
	})
}

// message deals with one of the client's, and reports whether the session is still in the state receive.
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
	case typ != 'S' && s.plan.Status == plan.Idle && s.names.runsApart(r):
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
	case copies, r.script != nil && r.script.failed: // the rest of a COPY that has failed; what PostgreSQL would skip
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

// begin begins a request, unless one is under way.
func (s receiver) begin(form plan.Form) {
	if r := &s.request; !r.begun {
		if s.plan.Status == plan.Idle || s.history.onlyBegan {
			s.plan.Observe(plan.Event{Kind: plan.NoSnapshot})
		}
		r.begun, r.form, s.history.onlyBegan, s.result = true, form, false, result{}
		s.out.NewRequest()
	}
}

// gather keeps an extended message until more is known. Of a long Bind it keeps the beginning, and what was gathered runs at once.
func (s receiver) gather(typ byte, size int) bool {
	head := size
	if typ == 'B' && size > batchLimit {
		head = wire.ReadBuffer
	}
	if !s.in.has(head) {
		s.starve()
		return false
	}
	s.begin(plan.Batch)
	if !s.request.add(s.in.take(head), &s.plan, s.env.Split) {
		closer(s).fail(wire.ProtocolError("invalid message format"))
		return false
	}
	if head < size {
		s.request.messages[len(s.request.messages)-1].long = true
		s.in.stream(size-head, undecided)
		s.check(atLimit)
	}
	return head == size
}

// query reads a Query. Of one that is too long for the lexer, it looks at the beginning only.
func (s receiver) query(size int) {
	long, r := size > statement.MaxText+6, &s.request
	if !long && !s.in.has(size) || long && !s.in.has(wire.ReadBuffer) {
		s.starve()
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
	if ok {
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
		s.starve()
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

// copyMessage deals with the client's next message during COPY FROM STDIN, in whatever state waits for PostgreSQL or the client. It
// reports whether it has done anything.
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
	case typ == 'H' || typ == 'S': // PostgreSQL ignores them
		s.in.stream(size, dropped)
	case typ == 'X':
		s.end.leave()
	default:
		closer(s).cut(wire.ProtocolError(fmt.Sprint("unexpected message type during COPY from stdin: ", typ)))
	}
	return true
}
