package gateway

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"strings"

	"mtm"
	"mtm/sql/gateway/internal/wire"
)

// failed: an ErrorResponse. It is the client's, or replaced by what he is told instead, or kept.
func (s *session) failed(e expect, msg []byte) {
	code := wire.Field(msg[5:], 'C')
	short := code == codeUsedUp && s.profile.replicated() && s.srv.conf.Numbers != nil && s.srv.conf.Numbers.Short(context.Background(), wire.Field(msg[5:], 'M'), s.params.encoding)
	if e.role != roleClient && e.role != rolePrepare { // that has no parameters, and runs the client's deferred triggers
		msg = withoutContext(msg)
	}
	s.mu.Lock()
	if s.late(e) && code == mtm.CodeQueryCanceled {
		s.conflict.cause, s.queue.mode = nil, backendSkipping
		s.cond.Broadcast()
		s.mu.Unlock()
		return
	}
	msg = s.asSent(e, msg)
	s.queue.endCopy()
	if severity := wire.Field(msg[5:], 'V'); severity == "FATAL" || severity == "PANIC" {
		s.queue.fatal = bytes.Clone(msg)
		s.mu.Unlock()
		return
	}
	if e.op != 'Q' && e.op != 'F' {
		s.queue.mode = backendSkipping
	}
	if e.role != roleClient && e.err == nil && code == "26000" && strings.Contains(wire.Field(msg[5:], 'M'), `"_mtm_`) {
		s.stmts.forgetInjected() // somebody deallocated them (an error that was provoked is of a statement that never was)
	}
	cause := e.err
	switch {
	case code == mtm.CodeQueryCanceled && s.conflict.cause != nil && !s.cancel.byClient:
		cause, s.conflict.cause = s.conflict.cause, nil
		s.conflict.noteLoss(cause, now())
	case short && cause == nil:
		cause = errShort
	case s.conflict.unreported != nil && e.role == roleClient && (code == "25P02" || s.tx.status == 'T' && e.err == nil):
		cause, s.conflict.unreported = s.conflict.unreported, nil // what the client knows is gone with his block: a table, a portal
	}
	var perr *mtm.Error
	if cause != nil {
		perr, msg = cause, wire.AppendError(nil, 'E', "ERROR", cause)
	} else {
		if wire.Fits(len(msg)) { // else it is not in the reader's buffer
			msg = bytes.Clone(msg)
		}
		perr = wire.ParseError(msg[5:])
		perr.Err = wire.RawError(msg)
	}
	if e.op == 'B' && code == codeDuplicateCursor {
		s.stmts.portals[e.name] = e.parse // it is what it was
	}
	if s.unit.guarded != nil && code == mtm.CodeReadOnly {
		s.unit.guarded.markWrote()
	}
	s.tx.undone = true
	first := s.unit.step.err == nil
	if first {
		s.unit.step.err, s.unit.step.raw = perr, slices.Clip(msg)
	}
	his := e.role == roleClient || e.his && first
	show := his && (!s.unit.catch || !first)
	s.cond.Broadcast()
	s.mu.Unlock()
	if his && !show {
		show = !s.out.intact()
	}
	if show {
		s.mu.Lock()
		s.unit.step.shown = s.unit.step.shown || first
		s.mu.Unlock()
		s.out.emit(msg)
	}
}

// late reports whether an error that comes instead of e is about our own end of a transaction, which has succeeded; mu is held. A cancel request
// comes so late, and yet PostgreSQL heeds it, where it logs how long a statement took (log_min_duration_statement, log_duration): the error
// follows CommandComplete. Who took the transaction for failed, and ran it again, would have it twice.
func (s *session) late(e expect) bool {
	return s.unit.step.over && (e.op == 'S' || e.op == 'C' && e.role == roleOurs)
}

// codeDuplicateCursor is what PostgreSQL says of a Bind to a named portal that there is.
const codeDuplicateCursor = "42P03"

// codeUsedUp is the SQLSTATE of nextval() past the last value: sequence_generator_limit_exceeded.
const codeUsedUp = "2200H"

// errShort is what a client is told when numbers are used up sooner than others could be drawn.
var errShort = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "this node's range of a sequence is exhausted",
	Detail: "A larger range is being allocated.", Hint: "The transaction might succeed if retried.",
}

// fromFunction puts right what PostgreSQL says of a statement in a function that cannot run in a block: the block is ours, the client
// has none.
func fromFunction(msg []byte) []byte {
	if wire.Field(msg[5:], 'W') == "" {
		return msg
	}
	const block, function = " cannot run inside a transaction block\x00", " cannot be executed from a function\x00"
	fixed := bytes.Replace(msg, []byte(block), []byte(function), 1)
	binary.BigEndian.PutUint32(fixed[1:], uint32(len(fixed)-1))
	return fixed
}

// fromProcedure explains an error of a COMMIT or ROLLBACK in CALL or DO, which runs in a block of ours, to a client who knows of no block.
func fromProcedure(msg []byte) []byte {
	if wire.Field(msg[5:], 'D') != "" || wire.Field(msg[5:], 'H') != "" {
		return msg
	}
	b := bytes.Clone(msg[:len(msg)-1])
	b = wire.CString(append(b, 'D'), "COMMIT and ROLLBACK inside of CALL or DO bypass the gateway, so they cannot be replicated.")
	b = wire.CString(append(b, 'H'), "Remove the COMMIT and call the procedure once per transaction, or run each part over dblink through the gateway.")
	return wire.End(append(b, 0), 1)
}

// withoutContext takes the context out of an error of a statement of ours: it may show the parameters (log_parameter_max_length_on_error).
func withoutContext(msg []byte) []byte {
	if wire.Field(msg[5:], 'W') == "" {
		return msg
	}
	out := append([]byte(nil), msg[:5]...)
	for body := msg[5:]; len(body) > 1 && body[0] != 0; {
		n := bytes.IndexByte(body, 0) + 1
		if n == 0 {
			return msg
		}
		if body[0] != 'W' {
			out = append(out, body[:n]...)
		}
		body = body[n:]
	}
	out = append(out, 0)
	binary.BigEndian.PutUint32(out[1:], uint32(len(out)-1))
	return out
}
