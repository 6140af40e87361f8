package session

import (
	"time"

	"mtm"
	"mtm/sql/gateway/internal/backend"
)

// This file has the inputs of a Session, except PostgreSQL's messages (answers.go) and the requests of jobs (jobs.go).

// FromClient takes bytes of the client.
func (s *Session) FromClient(b []byte) {
	s.in.add(b)
	s.advance()
}

// ClientGone says that the client sends no more. What it has sent still runs: PostgreSQL too notices that only when it reads or writes.
func (s *Session) ClientGone() {
	s.in.gone = true
	s.advance()
}

// Written says whether the bytes of ToClient were written. If not, what runs is ended, unless it is being committed.
func (s *Session) Written(ok bool) {
	if s.end.deaf = s.end.deaf || !ok; !ok && s.commit == nil {
		s.end.leave()
		s.cancel.signals.Disconnect = true
	}
	s.advance()
}

// HangUp reports whether the client's hang-up is to be passed on to PostgreSQL: a statement runs, and no commit is under way.
func (s *Session) HangUp() bool {
	pass := !s.pg.Idle() && s.commit == nil
	s.cancel.byClient = s.cancel.byClient || pass // it is not run again
	return pass
}

// BackendGone says that the connection to PostgreSQL has ended.
func (s *Session) BackendGone(err error) {
	s.end.lose(err)
	s.advance()
}

// Return takes the result of the last Call.
func (s *Session) Return(r Result) {
	c := &s.calls
	next := c.returns[len(c.returns)-1]
	c.returns, c.interruptible = c.returns[:len(c.returns)-1], false
	s.plan.Node = s.env.Node()
	s.next, s.waits = nil, forNothing
	next(r)
	s.advance()
}

// Order takes an order for the transaction gid, which is held open.
func (s *Session) Order(gid mtm.GID, o Order) {
	if d := s.commit; d != nil && d.gid == gid {
		d.orders = append(d.orders, o)
		s.advance()
	}
}

// Tick does what is due at the Deadline, or for Env.Dismissal. unread: a write to the client has not returned.
func (s *Session) Tick(unread bool) {
	now := s.env.Now()
	if !s.noticesDue.IsZero() && !now.Before(s.noticesDue) {
		if s.noticesDue = (time.Time{}); !s.pg.Idle() && !s.out.Calm {
			s.out.SendNotices()
		}
	}
	if s.commit != nil {
		s.commit.tick(now, unread)
	}
	s.in.stirred = true
	s.advance()
}

// cancellation is the state of the cancel requests for a session: the client's, and those that the gateway sends.
type cancellation struct {
	signals  Signals
	inFlight int  // on their way to PostgreSQL
	byClient bool // the client has cancelled the current request
	slow     bool // the gateway has, because it held a permit for too long
}

// send has PostgreSQL cancel what it runs.
func (c *cancellation) send() {
	c.inFlight++
	c.signals.Cancels++
}

// Cancel is the client's cancel request. It may come for a wait that PostgreSQL knows nothing of.
func (s *Session) Cancel() {
	s.cancel.byClient = true
	switch d := s.commit; {
	case d != nil && d.phase == waiting && !d.fills:
		d.giveUp()
	case !s.calls.interruptible:
		s.cancel.send()
	}
}

// TakeCancel takes one of Signals.Cancels, for a caller that sends it itself. false: there is none.
func (s *Session) TakeCancel() bool {
	signals := &s.cancel.signals
	if signals.Cancels == 0 || signals.Slow {
		return false
	}
	signals.Cancels--
	return true
}

// CancelSent says that one of Signals.Cancels has reached PostgreSQL.
func (s *Session) CancelSent() {
	s.cancel.inFlight--
	s.advance()
}

// Fail makes the statement that runs fail with e.
func (s *Session) Fail(e *mtm.Error) {
	s.conflict.cause = e
	s.cancel.send()
}

// Abort ends the session's transaction for a remote one. false: it is in none. true: it will end, or be prepared, or is so by now.
func (s *Session) Abort(by Winner) bool {
	c, d, now := &s.conflict, s.commit, s.env.Now()
	switch {
	case s.end.cause != nil:
		return false
	case d != nil && d.beyondAbort() && !d.stuck(now), s.trial.absorbs(by):
		return true
	case s.pg.Idle(): // the session rolls the block back; a failed one holds the locks that it took before its savepoint
		if s.plan.Began && !c.rollbackDue && !c.spared(by, now) {
			c.cause, c.rollbackDue, c.lostTo = by.Cause, true, by.GID
			s.env.Count(Conflicts)
			defer s.advance()
		}
		return s.plan.Began
	case c.spared(by, now):
		return true
	}
	again := c.cause != nil
	c.cause, c.lostTo = by.Cause, by.GID
	switch {
	case soonOver(s.pg.Owed(), again): // the block ends after it
	case s.pg.Mode == backend.CopyIn && c.stalls(now):
		closer{s}.cut(by.Cause)
		s.advance()
	default:
		s.env.Count(Conflicts)
		s.cancel.send()
	}
	return true
}

// AbortIfStuck is Abort, if the session's PREPARE TRANSACTION takes long.
func (s *Session) AbortIfStuck(cause *mtm.Error) {
	if s.commit != nil && s.commit.stuck(s.env.Now()) {
		s.Abort(Winner{Cause: cause})
	}
}

// Evict ends the session with e, as PostgreSQL's fast shutdown would. It gets no further permit, but a commit that is under way learns its
// outcome first. stopping: the node stops, and no orders come any more.
func (s *Session) Evict(e *mtm.Error, stopping bool) {
	if s.end.eviction == nil {
		s.end.eviction = e
	}
	s.end.stopping = s.end.stopping || stopping
	s.advance()
}

// NoSessionLocks says that the idle session holds no advisory lock.
func (s *Session) NoSessionLocks() { s.plan.SessionLocks = false }
