package session

import (
	"bytes"
	"fmt"
	"strings"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
)

// noticeDelay is how long a notice is held back with the answer of a statement that goes on running.
const noticeDelay = 50 * time.Millisecond

// ErrShort stands for PostgreSQL's error when this node has used up its range of a sequence, and another is being allocated.
var ErrShort = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "this node's range of a sequence is exhausted",
	Detail: "A larger range is being allocated.", Hint: "The transaction might succeed if retried.",
}

// FromBackend takes a whole message of PostgreSQL. instead, if not nil, replaces the error that it is.
func (s *Session) FromBackend(msg []byte, instead *mtm.Error) {
	if s.end.cause != nil {
		return
	}
	if err := (answers{s}).take(msg, instead); err != nil {
		s.end.lose(err)
		s.cancel.signals.Disconnect = true
	}
	s.advance()
}

// Passes reports whether a long message of PostgreSQL of that type is the client's data, and may come in pieces.
func (s *Session) Passes(typ byte) bool {
	return (typ == 'D' || typ == 'd' || typ == 'V') && !s.pg.Idle() && s.pg.Owed()[0].Owner == backend.Client
}

// PieceFromBackend takes such a piece.
func (s *Session) PieceFromBackend(b []byte) {
	if s.end.cause == nil {
		s.out.Add(b)
	}
}

// answers gives the client what is its own of PostgreSQL's messages, and notes the rest in Session.result.
type answers struct{ *Session }

func (s answers) take(msg []byte, instead *mtm.Error) error {
	e := &backend.Expect{Op: 'E'} // with nothing owed, PostgreSQL hangs up, or an error comes late behind a Flush
	if !s.pg.Idle() {
		e = &s.pg.Owed()[0]
	}
	switch typ := msg[0]; {
	case typ == 'N':
		s.notice(e, msg)
	case typ == 'A':
		channel, _, _ := wire.Cut(msg[min(9, len(msg)):])
		s.plan.Observe(plan.Event{Kind: plan.Notified, Text: string(channel)})
		s.out.AddAside(msg)
		s.in.stirred = true
	case typ == 'S':
		name, rest, _ := wire.Cut(msg[5:])
		value, _, _ := wire.Cut(rest)
		s.plan.Settings.Set(string(name), string(value))
		switch {
		case string(name) == plan.Guard:
		case s.trial != nil:
			s.trial.report(string(name), msg)
		default:
			s.out.AddAside(msg)
		}
	case typ == 'E':
		s.failed(*e, msg, instead)
	case s.pg.Idle():
		return fmt.Errorf("unexpected message %q from PostgreSQL", typ)
	case typ == 'Z':
		return s.ready(msg)
	default:
		return s.part(e, msg)
	}
	return nil
}

// part takes a part of the answer e.
func (s answers) part(e *backend.Expect, msg []byte) error {
	visible := e.Owner == backend.Client
	switch typ := msg[0]; typ {
	case 'D':
		if !visible {
			s.result.value = wire.FirstColumn(msg)
		}
	case 'd', 't', 'c', 'V', 'H':
	case 'T', 'n':
		if e.Op == 'D' {
			visible = visible && (typ == 'T' || e.Traits&backend.OfQuery == 0)
			s.pg.Pop()
		}
	case '1', '2', '3':
		s.names.acknowledged(s.pg.Pop())
	case 's':
		s.completed("")
	case 'C', 'I':
		if s.completed(tagOf(msg)); visible {
			s.out.AddComplete(msg)
		}
		return nil
	case 'G', 'W':
		s.pg.Mode, s.conflict.stalled = backend.CopyIn, time.Time{}
		s.out.Spill() // the client has to act on it
	default:
		return fmt.Errorf("unknown message type %q from PostgreSQL", typ)
	}
	if visible {
		s.out.Add(msg)
	}
	return nil
}

// notice passes one on, unless it may show a token. What PostgreSQL logs of a step, and the client has asked to see, can show its parameters;
// so can its plan, where the token is spelled otherwise.
func (s answers) notice(e *backend.Expect, msg []byte) {
	severity := wire.Field(msg[5:], 'V')
	logged := severity == "LOG" || strings.HasPrefix(severity, "DEBUG")
	if bytes.Contains(msg, []byte(mtm.TokenPrefix)) || e.Owner != backend.Client && (logged || e.Flags&plan.Silent != 0) {
		return
	}
	if s.out.AddNotice(msg) && s.noticesDue.IsZero() {
		s.noticesDue = s.env.Now().Add(noticeDelay)
	}
}

// completed: a statement has succeeded, or is suspended; its tag is empty then.
func (s answers) completed(tag string) {
	e := s.pg.Owed()[0]
	if s.pg.Mode = backend.Normal; e.Op != 'Q' {
		s.pg.Pop()
	}
	if s.plan.Completed(tag, e.Traits&backend.Chains != 0) {
		s.history.beganAt = s.env.Now()
	}
	if tag == "ROLLBACK" || tag == "COMMIT" {
		s.plan.Observe(plan.Event{Kind: plan.Undone})
	}
	if s.result.ended = e.Owner != backend.Client && (tag == "COMMIT" || tag == tagPrepared); e.Owner != backend.Client {
		if s.result.tag = tag; e.Note != nil {
			e.Note(&s.plan.State, s.result.value)
		}
		return
	}
	s.result.done = true
	s.plan.NoteTag(tag, e.Traits&backend.Reads != 0)
	s.plan.Observe(plan.Event{Kind: plan.Completed, Text: tag})
	if tag == "DISCARD ALL" || tag == "DEALLOCATE ALL" {
		s.pg.Forget()
		s.names.deallocated()
	}
}

const tagPrepared = "PREPARE TRANSACTION"

// tagOf gives that of a CommandComplete, the usual ones without a copy.
func tagOf(msg []byte) string {
	tag := bytes.TrimRight(msg[5:], "\x00")
	for _, usual := range [...]string{"SELECT 1", "UPDATE 1", "INSERT 0 1", "BEGIN", tagPrepared} {
		if string(tag) == usual {
			return usual
		}
	}
	return string(tag)
}

func (s answers) ready(msg []byte) error {
	if len(msg) < 6 || !s.pg.Ready() {
		return fmt.Errorf("unexpected ReadyForQuery from PostgreSQL")
	}
	status := plan.Status(msg[5])
	s.plan.Ready(status)
	if s.result.ended = false; status != plan.InBlock {
		s.plan.Observe(plan.Event{Kind: plan.Undone})
	}
	if status == plan.Idle {
		s.conflict.untold, s.conflict.sparedTo = nil, time.Time{}
		s.history.opening, s.history.staleSnapshot = plan.Step{}, false
		clear(s.names.portals)
	}
	return nil
}

// failed takes an ErrorResponse that comes instead of the answer e.
func (s answers) failed(e backend.Expect, msg []byte, instead *mtm.Error) {
	code := wire.Field(msg[5:], 'C')
	if e.Owner != backend.Client && e.Flags&plan.UsersCode == 0 {
		msg = wire.SetField(msg, 'W', "") // the context may show a token (log_parameter_max_length_on_error)
	}
	if file := wire.Field(msg[5:], 'F'); file == "md.c" || file == "bufmgr.c" && code == "XX001" { // PostgreSQL's storage manager; no client can raise that
		s.env.Count(StorageErrors)
	}
	if e.Position != nil {
		msg = wire.MapPosition(msg, e.Position)
	}
	if severity := wire.Field(msg[5:], 'V'); severity == "FATAL" || severity == "PANIC" {
		s.end.fatal = bytes.Clone(msg)
		return
	}
	if s.pg.Mode = backend.Skipping; e.Op == 'Q' || e.Op == 'F' {
		s.pg.Mode = backend.Normal
	}
	if s.result.ended && code == mtm.CodeQueryCanceled && (e.Op == 'S' || e.Op == 'C' && e.Owner != backend.Client) {
		// PostgreSQL heeds a cancel request behind CommandComplete if it logs durations. The transaction has ended all the same.
		s.conflict.cause = nil
		return
	}
	if e.Owner != backend.Client && e.Err == nil && code == codeNoStatement && strings.Contains(wire.Field(msg[5:], 'M'), `"_mtm_`) {
		s.pg.Forget() // somebody has deallocated them
	}
	if e.Op == 'B' && code == "42P03" { // the portal exists, and is what it was
		s.names.portals[e.Name] = e.Prepared
	}
	s.plan.Undone = true
	s.keep(e.Owner, s.cause(e, code, instead), msg)
}

const codeNoStatement = "26000"

// cause is what replaces an error with that code; nil: nothing does.
func (s answers) cause(e backend.Expect, code string, instead *mtm.Error) (cause *mtm.Error) {
	c := &s.conflict
	switch {
	case code == mtm.CodeQueryCanceled && c.cause != nil && !s.cancel.byClient:
		cause, c.cause = c.cause, nil
		c.noteLoss(cause, s.micros(), s.env.Now())
	case e.Err != nil:
		cause = e.Err
	case instead != nil:
		cause = instead
	case c.untold != nil && e.Owner == backend.Client && (code == "25P02" || s.plan.Status == plan.InBlock):
		cause, c.untold = c.untold, nil // what the client knows is gone with its block: a table, a portal
	}
	return cause
}

// keep notes the first error, and gives the client one that is its own.
func (s answers) keep(owner backend.Owner, cause *mtm.Error, msg []byte) {
	if cause != nil {
		msg = wire.AppendError(nil, 'E', "ERROR", cause)
	} else {
		msg = bytes.Clone(msg)
		cause = wire.ParseError(msg[5:])
		cause.Err = wire.RawError(msg)
	}
	r := &s.result
	first := r.err == nil
	if first {
		r.err, r.raw = cause, msg
	}
	if s.trial != nil { // it raises the error again, if that stands
		return
	}
	if (owner == backend.Client || owner == backend.Exposed && first) && (!r.catch || !first || !s.out.Intact()) {
		r.shown = r.shown || first
		s.out.Add(msg)
	}
}
