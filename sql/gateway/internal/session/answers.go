package session

import (
	"bytes"
	"fmt"
	"strings"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/channel"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/procedure"
	"mtm/sql/gateway/internal/wire"
)

// noticeDelay is how long a notice may be held back with a statement's response. If the statement is still running then, the notice is sent ahead.
const noticeDelay = 50 * time.Millisecond

// ErrShort replaces PostgreSQL's error when this node has used up its range of a sequence, and another range is being allocated.
var ErrShort = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "this node's range of a sequence is exhausted",
	Detail: "A larger range is being allocated.", Hint: "The transaction might succeed if retried.",
}

// FromBackend handles one complete message from PostgreSQL. If the message is an ErrorResponse and instead is not nil, instead replaces that error.
func (s *Session) FromBackend(msg []byte, instead *mtm.Error) {
	if s.end.cause != nil {
		return
	}
	if hooks := s.request.hooks; hooks != nil && (msg[0] == 'N' || msg[0] == 'E') {
		msg = hooks.Restore(msg)
	}
	var err error
	if s.calling != nil {
		err = s.calling.take(msg, instead)
	} else {
		err = answers{s}.take(msg, instead)
	}
	if err != nil {
		s.end.lose(err)
		s.cancel.signals.Disconnect = true
	}
	s.advance()
}

// Passes reports whether a long message of type typ from PostgreSQL is data for the client, which may be passed to PieceFromBackend in fragments.
func (s *Session) Passes(typ byte) bool {
	return (typ == 'D' || typ == 'd' || typ == 'V') && !s.pg.Idle() && s.pg.Owed()[0].Owner == backend.Client
}

// PieceFromBackend forwards to the client one fragment of a long message from PostgreSQL, for which Passes has returned true.
func (s *Session) PieceFromBackend(b []byte) {
	if s.end.cause == nil {
		s.out.Add(b)
	}
}

// answers groups the methods that handle PostgreSQL's messages. They forward the client's responses to it, and record the rest in Session.result.
type answers struct{ *Session }

func (s answers) take(msg []byte, instead *mtm.Error) error {
	// Messages can arrive while no response is expected: PostgreSQL is disconnecting, or an error comes late after a Flush. They are matched with a
	// dummy expected response.
	e := &backend.Expect{Op: 'E'}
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
		s.in.workMayBeDue = true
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

// part handles one message of the expected response e, other than an error or a ReadyForQuery.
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
		done := s.pg.Pop()
		if s.names.acknowledged(done); done.Note != nil {
			done.Note(&s.plan.State, s.result.value)
		}
	case 's':
		s.completed("")
	case 'C', 'I':
		if s.completed(tagOf(msg)); visible {
			s.out.AddComplete(msg)
		}
		return nil
	case 'G', 'W':
		s.pg.Mode, s.conflict.stalled = backend.CopyIn, time.Time{}
		s.out.Spill() // the client must see the CopyInResponse before it sends data
	default:
		return fmt.Errorf("unknown message type %q from PostgreSQL", typ)
	}
	if visible {
		s.out.Add(msg)
	}
	return nil
}

// notice forwards a NoticeResponse to the client, unless it could reveal a token, the secret parameter that authenticates the gateway's logical
// messages. LOG and DEBUG notices about the gateway's own statements are always dropped: they can show parameters, or a plan that has the token as a
// constant in an encoding that a search for its prefix would miss.
func (s answers) notice(e *backend.Expect, msg []byte) {
	if e.Flags&plan.AtBind != 0 && wire.Field(msg[5:], 'C') == channel.ReportCode {
		s.result.value = procedure.FirstColumn(wire.Field(msg[5:], 'M'))
		return
	}
	severity := wire.Field(msg[5:], 'V')
	logged := severity == "LOG" || strings.HasPrefix(severity, "DEBUG")
	if bytes.Contains(msg, []byte(mtm.TokenPrefix)) || e.Owner != backend.Client && (logged || e.Flags&plan.Silent != 0) {
		return
	}
	if s.trial != nil && s.trial.undo == never { // the run is the only one, and may be long
		s.out.AddAhead(msg)
	} else if s.out.AddNotice(msg) && s.noticesDue.IsZero() {
		s.noticesDue = s.env.Now().Add(noticeDelay)
	}
}

// completed records that a statement has succeeded with the given command tag. The tag is empty if the statement's portal was suspended.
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
	s.turn.noteTag(tag)
	s.plan.Observe(plan.Event{Kind: plan.Completed, Text: tag})
	if tag == "DISCARD ALL" || tag == "DEALLOCATE ALL" {
		s.pg.Forget()
		s.names.deallocated()
	}
}

const tagPrepared = "PREPARE TRANSACTION"

// tagOf returns the command tag of a CommandComplete message. It does not allocate for the most common tags.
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
		s.conflict.unreportedError, s.conflict.sparedTo = nil, time.Time{}
		s.history.opening, s.history.staleSnapshot = plan.Step{}, false
		clear(s.names.portals)
	}
	return nil
}

// failed handles an ErrorResponse that arrives in place of the expected response e.
func (s answers) failed(e backend.Expect, msg []byte, instead *mtm.Error) {
	code := wire.Field(msg[5:], 'C')
	if e.Owner != backend.Client && e.Flags&plan.UsersCode == 0 {
		// Remove CONTEXT, which may show the parameters (log_parameter_max_length_on_error), and so the secret with which a client could forge the
		// gateway's logical messages.
		msg = wire.SetField(msg, 'W', "")
	}
	if file := wire.Field(msg[5:], 'F'); file == "md.c" || file == "bufmgr.c" && code == "XX001" || code == "XX002" {
		s.env.Count(StorageErrors)
		s.env.StorageError(msg[5:])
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
		// The gateway's COMMIT or PREPARE TRANSACTION has succeeded, so ignore this query_canceled error. PostgreSQL can still act on a cancel
		// request after CommandComplete, while it logs the statement's duration.
		s.conflict.cause = nil
		return
	}
	if e.Owner != backend.Client && e.Err == nil && code == codeNoStatement && strings.Contains(wire.Field(msg[5:], 'M'), `"_mtm_`) {
		s.pg.Forget() // the gateway's prepared statements were deallocated
	}
	if e.Flags&plan.Verifies != 0 && code == "22P02" {
		s.pg.Forget()
		instead = errReplaced
	}
	if e.Op == 'B' && code == "42P03" { // duplicate_cursor: the existing portal keeps its previous statement
		s.names.portals[e.Name] = e.Prepared
	}
	s.plan.Undone = true
	s.turn.noteError(code)
	s.keep(e.Owner, s.cause(e, code, instead), msg)
}

const codeNoStatement = "26000"

var errReplaced = &mtm.Error{
	Code: codeNoStatement, Msg: "PREPARE has replaced a prepared statement of mtm's gateway",
	Hint: `Retry the transaction, and give no statement a name that begins with "_mtm_".`,
}

// cause returns the error that should replace PostgreSQL's error with the given SQLSTATE, or nil to keep PostgreSQL's.
func (s answers) cause(e backend.Expect, code string, instead *mtm.Error) (cause *mtm.Error) {
	c := &s.conflict
	switch {
	case code == mtm.CodeQueryCanceled && c.cause != nil && !s.cancel.byClient:
		cause, c.cause = c.cause, nil
		c.noteLoss(cause, s.micros(), s.env.Now())
	case code == mtm.CodeQueryCanceled && s.calling != nil && s.calling.cancelled != nil && !s.cancel.byClient:
		cause = s.calling.cancelled
	case code == "2D000" && s.request.unhooked != nil:
		cause, s.request.unhooked = s.request.unhooked, nil
	case e.Err != nil:
		cause = e.Err
	case instead != nil:
		cause = instead
	case c.unreportedError != nil && e.Owner == backend.Client && (code == "25P02" || s.plan.Status == plan.InBlock):
		// The gateway has rolled back the client's block, so a table or portal that the client relies on may be gone. Report the real cause.
		cause, c.unreportedError = c.unreportedError, nil
	}
	return cause
}

// keep records the first error in Session.result, and forwards an error that belongs to the client, unless it is withheld for a retry.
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
	if s.trial != nil {
		// A statement such as SELECT FOR UPDATE may be repeated after a conflict with another node's row locks, so withhold its error until that is
		// final (trial.fail).
		return
	}
	if (owner == backend.Client || owner == backend.Exposed && first) && (!r.catch || !first || !s.out.Intact()) {
		r.shown = r.shown || first
		s.out.Add(msg)
	}
}
