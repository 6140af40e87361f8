package session

import (
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/backend"
)

// This file has the inputs of a Session, except PostgreSQL's messages (answers.go) and the requests of jobs (jobs.go).

// FromClient handles bytes that were read from the client.
func (s *Session) FromClient(b []byte) {
	s.in.add(b)
	s.advance()
}

// ClientGone records that the client will send nothing more. Requests that it has already sent still run, as in PostgreSQL, which notices a
// disconnect only when it reads or writes.
func (s *Session) ClientGone() {
	s.in.gone = true
	s.advance()
}

// Written records whether the bytes from ToClient reached the client. After a failed write the session disconnects from PostgreSQL, unless a commit
// is in progress.
func (s *Session) Written(ok bool) {
	if s.end.clientUnwritable = s.end.clientUnwritable || !ok; !ok && s.commit == nil {
		s.end.leave()
		s.cancel.signals.Disconnect = true
	}
	s.advance()
}

// HangUp reports whether the client's hang-up is to be passed on to PostgreSQL: a statement runs, and no commit is under way.
func (s *Session) HangUp() bool {
	pass := !s.pg.Idle() && s.commit == nil
	s.cancel.byClient = s.cancel.byClient || pass // count the hang-up as a cancel request, so that the interrupted statement is not retried
	return pass
}

// BackendGone records that the connection to PostgreSQL has ended with err.
func (s *Session) BackendGone(err error) {
	s.end.lose(err)
	s.advance()
}

// Return delivers the result of the blocking operation that the session last requested, such as a wait for a commit's outcome, and resumes the
// session.
func (s *Session) Return(r Result) {
	c := &s.calls
	next := c.returns[len(c.returns)-1]
	c.returns, c.interruptible = c.returns[:len(c.returns)-1], false
	s.plan.Node = s.env.Node()
	s.next, s.waits = nil, forNothing
	next(r)
	s.advance()
}

// Order delivers the commit coordinator's order to commit, roll back or check the health of the transaction gid, which stays open in this session
// because PostgreSQL cannot prepare it. An order for any other transaction is ignored.
func (s *Session) Order(gid mtm.GID, o api.Order) {
	if d := s.commit; d != nil && d.gid == gid {
		d.orders = append(d.orders, o)
		s.advance()
	}
}

// Tick runs the session's timers. They send notices that were held back with the response of a still running statement, cancel a statement that
// blocks changes of cluster membership for too long, and give up the commit of a client that has left. Tick also has an idle session check whether
// the node wants it to end. unread is true if a write to the client is blocked.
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
	s.in.workMayBeDue = true
	s.advance()
}

// cancellation is the state of the cancel requests for a session: the client's, and those that the gateway sends.
type cancellation struct {
	signals  Signals
	inFlight int  // the number of cancel requests that have not reached PostgreSQL yet
	byClient bool // the client has cancelled the current request
	// slow is true if the gateway has cancelled a statement that ran too long after its commit was admitted in advance, since changes of cluster
	// membership wait for admitted commits. The statement is then retried with a separate commit.
	slow bool
}

// send asks the driver to send a cancel request to PostgreSQL.
func (c *cancellation) send() {
	c.inFlight++
	c.signals.Cancels++
}

// Cancel handles the client's cancel request. The request may also end a wait outside PostgreSQL, such as that for a commit's outcome.
func (s *Session) Cancel() {
	s.cancel.byClient = true
	switch d := s.commit; {
	case d != nil && d.phase == waiting && !d.runsCursorQuery:
		d.giveUp()
	case !s.calls.interruptible:
		s.cancel.send()
	}
}

// TakeCancel takes over one pending request to cancel the session's running statement, for a caller that must know when PostgreSQL has received it,
// and so sends it itself. It returns false if there is none to take.
func (s *Session) TakeCancel() bool {
	signals := &s.cancel.signals
	if signals.Cancels == 0 || signals.Slow {
		return false
	}
	signals.Cancels--
	return true
}

// CancelSent records that a cancel request has reached PostgreSQL. Once none is in flight, the session may send statements again.
func (s *Session) CancelSent() {
	s.cancel.inFlight--
	s.advance()
}

// Fail cancels the running statement, and makes it fail with e.
func (s *Session) Fail(e *mtm.Error) {
	if s.conflict.cause = e; s.calling != nil {
		s.calling.cancelled = e
	}
	s.cancel.send()
}

// Abort aborts the session's transaction in favor of the remote transaction by. It returns false if the session has no transaction. It returns true
// if the transaction has ended or been prepared, or soon will be.
func (s *Session) Abort(by Winner) bool {
	c, d, now := &s.conflict, s.commit, s.env.Now()
	switch {
	case s.end.cause != nil:
		return false
	case d != nil && d.beyondAbort() && !d.stuck(now), s.trial.absorbs(by), s.inner() != nil && s.inner().commits:
		return true
	case s.pg.Idle():
		// The remote transaction needs this one's locks, and there is no statement to cancel, so have the session roll the block back. Even a failed
		// block still holds the locks that it took before a savepoint.
		if s.plan.Began && !c.rollbackDue && !c.spared(by, now) {
			c.cause, c.rollbackDue = s.causeOf(by), true
			s.env.Count(Conflicts)
			defer s.advance()
		}
		return s.plan.Began
	case c.spared(by, now):
		return true
	}
	again := c.cause != nil
	c.cause = s.causeOf(by)
	switch {
	case needsNoCancel(s.pg.Owed(), again):
		// Do not cancel quick messages such as a BEGIN or a Parse. Once they are answered, the session rolls the transaction back, which frees its
		// locks for the other node's transaction.
	case s.pg.Mode == backend.CopyIn && c.stalls(now):
		closer{s}.cut(c.cause)
		s.advance()
	default:
		s.env.Count(Conflicts)
		s.Fail(c.cause)
	}
	return true
}

// causeOf returns the error with which by aborts the transaction.
func (s *Session) causeOf(by Winner) *mtm.Error {
	if by.GID.IsZero() {
		return by.Cause
	}
	return s.explainLoss(by.Cause)
}

// AbortIfStuck aborts the session's transaction with cause if its PREPARE TRANSACTION is taking too long.
func (s *Session) AbortIfStuck(cause *mtm.Error) {
	if s.commit != nil && s.commit.stuck(s.env.Now()) {
		s.Abort(Winner{Cause: cause})
	}
}

// Evict ends the session with e, as PostgreSQL's fast shutdown would. No new commit starts, but one that is in progress first learns its outcome.
// stopping is true if the node is shutting down, so that a transaction that waits unprepared for the cluster's decision must stop waiting.
func (s *Session) Evict(e *mtm.Error, stopping bool) {
	if s.end.eviction == nil {
		s.end.eviction = e
	}
	s.end.stopping = s.end.stopping || stopping
	s.advance()
}

// NoSessionLocks records that the idle session is known to hold no advisory lock.
func (s *Session) NoSessionLocks() { s.plan.SessionLocks = false }
