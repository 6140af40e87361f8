package session

import (
	"errors"

	"mtm"
	"mtm/sql/gateway/internal/wire"
)

// ending is why a session ends.
type ending struct {
	cause    error      // nil: it does not. Otherwise PostgreSQL is out of reach, and the next state that needs it gives way to closer.lost
	fatal    []byte     // what the client is told; nil: it follows from cause
	eviction *mtm.Error // see Evict
	answer   func()     // tells the client of a commit whose next block is being begun; nil: there is none
	stopping bool
	deaf     bool // the client cannot be written to
}

func (e *ending) lose(cause error) {
	if e.cause == nil {
		e.cause = cause
	}
}

func (e *ending) leave() { e.lose(wire.ErrLeft) }

// closer is the states that end a session.
type closer struct{ *Session }

// cut ends the connection to PostgreSQL. The client is told e, or if that is nil, that the connection was lost.
func (s closer) cut(e *mtm.Error) {
	if s.end.cause == nil && e != nil {
		s.end.cause, s.end.fatal = e, wire.AppendError(nil, 'E', "FATAL", e)
	}
	s.end.lose(errors.New("the gateway has closed it"))
	s.cancel.signals.Disconnect = true
}

// fail ends the session at once, with e.
func (s closer) fail(e *mtm.Error) {
	s.cut(e)
	s.then(s.lost)
}

// evict carries out Evict, unless a commit is under way that must learn its outcome.
func (s closer) evict() {
	if s.end.eviction == nil || s.end.cause != nil || s.commit != nil && s.commit.phase >= preparing {
		return
	}
	if s.cut(s.end.eviction); !s.pg.Idle() {
		s.cancel.send() // PostgreSQL would go on with the statement, and keep its locks
	}
}

// dismiss ends a session between two statements. The client is told at once, and PostgreSQL's process ends in its turn.
func (s closer) dismiss(e *mtm.Error) {
	s.end.cause, s.end.fatal = wire.ErrLeft, wire.AppendError(nil, 'E', "FATAL", e)
	s.then(s.close)
}

// lost takes the place of a state that needs PostgreSQL. A commit is still answered, a transaction that was held open still has an
// outcome, and a Job must return first.
func (s closer) lost() {
	switch answer := s.end.answer; {
	case answer != nil:
		s.end.answer, s.result = nil, result{}
		s.pg.Abandon()
		answer()
	case s.commit != nil && s.commit.xid != 0:
		s.commit.broken()
	case len(s.calls.returns) > 0:
		s.calls.returns[0] = func(Result) { s.close() }
		s.Jobs().answerWith(errLost)
	default:
		s.close()
	}
}

// close answers the permit, if there is one. What is not known to be prepared is never precommitted, so the transaction is aborted,
// whatever PostgreSQL made of it.
func (s closer) close() {
	s.await(forCancels, func() {
		d := s.commit
		if d == nil {
			s.closed()
			return
		}
		s.commit = nil
		if !d.holds {
			s.end.fatal = wire.AppendError(nil, 'E', "FATAL", mtm.Conflict("The connection to PostgreSQL was lost during PREPARE TRANSACTION."))
		}
		e := &mtm.Error{Code: errLost.Code, Msg: errLost.Msg, Err: s.end.cause}
		s.call(Report{GID: d.gid, Err: e, Unknown: !d.holds}, func(Result) { s.closed() })
	})
}

func (s closer) closed() {
	if s.end.fatal == nil && s.end.cause != wire.ErrLeft {
		s.end.fatal = wire.AppendError(nil, 'E', "FATAL", &mtm.Error{Code: "57P02", Msg: errLost.Msg, Detail: s.end.cause.Error()})
	}
	s.out.Drop()
	s.out.Calm = false
	s.out.AddAside(s.end.fatal)
	s.await(forEver, nil)
}

// Cause says why a session that is Closed has ended, and whether the client is told so.
func (s *Session) Cause() (told bool, cause error) { return s.end.fatal != nil, s.end.cause }
