package session

import (
	"errors"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/wire"
)

// ending records why a session is ending, and what its client must still be told.
type ending struct {
	// cause is why the session is ending, or nil while it is alive. Once cause is set, PostgreSQL counts as unreachable, and the session shuts down
	// (closer.lost) as soon as it would need PostgreSQL.
	cause error
	// fatal is the FATAL message for the client. If it is nil, the message is derived from cause.
	fatal []byte
	// eviction is the error with which the node has asked the session to end, for example at shutdown (Session.Evict), or nil.
	eviction *mtm.Error
	// answer, if not nil, reports a finished commit's outcome to the client. It is set while follow-up statements run, such as the BEGIN of AND
	// CHAIN, in case the connection is lost then.
	answer           func()
	stopping         bool
	clientUnwritable bool // a write to the client has failed
}

func (e *ending) lose(cause error) {
	if e.cause == nil {
		e.cause = cause
	}
}

func (e *ending) leave() { e.lose(wire.ErrLeft) }

// closer groups the methods of the session's state machine that disconnect from PostgreSQL and tell the client why the session ends.
type closer struct{ *Session }

// cut closes the connection to PostgreSQL. The client gets e as a FATAL error or, if e is nil, an error that the connection was lost.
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

// evict ends the session if the node has asked for that (Evict), for example at shutdown. A commit that is under way first learns its outcome.
func (s closer) evict() {
	if s.end.eviction == nil || s.end.cause != nil || s.commit != nil && s.commit.phase >= preparing {
		return
	}
	if s.cut(s.end.eviction); !s.pg.Idle() {
		s.cancel.send() // otherwise PostgreSQL would finish the statement, and keep its locks meanwhile
	}
}

// dismiss ends a session between two statements. The client gets the FATAL error e at once, and the PostgreSQL backend exits afterwards.
func (s closer) dismiss(e *mtm.Error) {
	s.end.cause, s.end.fatal = wire.ErrLeft, wire.AppendError(nil, 'E', "FATAL", e)
	s.then(s.close)
}

// lost is what the session runs, in place of whatever it was going to do, once its connection to PostgreSQL is gone. Before the session closes, a
// finished commit is still reported to the client, an unprepared transaction that awaits the cluster's decision still learns its outcome, and any
// blocking work of a plug-in (a Job) must return.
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

// close ends the session. If it was committing on all nodes, and PostgreSQL never confirmed the PREPARE TRANSACTION, close first reports a failure to
// the commit coordinator. The cluster never decides to commit without that confirmation, so it aborts the transaction even if it was prepared.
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

// Cause returns why a closed session has ended, and whether the client is sent a FATAL error about it.
func (s *Session) Cause() (told bool, cause error) { return s.end.fatal != nil, s.end.cause }

// Wreck returns a closed session to take the place of s, whose state a panic has left unknown. The new one disconnects from PostgreSQL, cancels
// the running statement, and sends the client e if tell is set. Its commit is the caller's to end.
func (s *Session) Wreck(e *mtm.Error, tell bool) *Session {
	w := &Session{env: s.env, names: newNames(), turn: s.turn, untold: s.untold}
	w.plan.State = s.plan.State // for jobs that still run
	closer{w}.cut(e)
	w.cancel.send()
	if tell {
		w.out.AddAside(w.end.fatal)
	}
	w.await(forEver, nil)
	return w
}

// CloseWreck is Close for the result of Wreck. live is the session's last transaction that may have committed.
func (s *Session) CloseWreck(live mtm.GID) {
	s.history.live = live
	s.Close()
}
