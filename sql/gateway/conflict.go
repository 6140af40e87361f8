package gateway

import (
	"context"
	"sync/atomic"
	"time"

	"mtm"
	"mtm/sql/statement"
)

// conflictState is what the session knows of conflicts with remote transactions: the abort that is under way, and the client's
// recent losses, which give its retries priority.
//
// An abort begins with cause. A running statement is cancelled, and fails with cause. An idle block is marked rollbackDue; the client's
// goroutine rolls it back, and keeps the error in unreported for the client's next statement.
//
// session.mu guards it. Both goroutines use it, and so do the callers of Server.Doom.
type conflictState struct {
	cause       *mtm.Error // what the client is told instead of 57014
	rollbackDue bool       // the client's goroutine must roll the block back
	unreported  *mtm.Error // the block was rolled back, and the client does not know yet
	stalled     time.Time  // when the running COPY FROM STDIN was first asked to end

	age      uint64    // of the transaction that was permitted last, in microseconds since 1970
	since    uint64    // age of the client's first try, if its last one lost against another transaction; else 0
	lostAt   time.Time // when that was
	losses   int       // how many tries have lost
	lostTo   mtm.GID   // the winner, or the client's own losing transaction; zero once it was waited for
	pressing bool      // that wait timed out
	sparedTo time.Time // until then the transaction is not aborted

	awaits *winnerWait // nil: it waits for no winner
}

// aborting reports whether an idle block is to be rolled back for a known cause.
func (c *conflictState) aborting() bool { return c.rollbackDue && c.cause != nil }

// takeCause ends the abort that is under way, and counts it as a loss of a transaction of that age. nil: there is none.
func (c *conflictState) takeCause(age uint64) *mtm.Error {
	e := c.cause
	if e != nil {
		c.cause, c.rollbackDue = nil, false
		c.noteLoss(e, age)
	}
	return e
}

// commitAge records and returns the age with which a transaction commits: a retry keeps that of the first try.
func (c *conflictState) commitAge(age uint64) uint64 {
	if c.lostLately() {
		age = min(age, c.since)
	}
	c.age = age
	return age
}

// noteOutcome records how the commit of gid ended; e is nil if it committed.
func (c *conflictState) noteOutcome(gid mtm.GID, e *mtm.Error) {
	c.noteLoss(e, c.age)
	if e == nil {
		c.since, c.lostTo, c.pressing = 0, mtm.GID{}, false
	} else if mtm.SafeToRetry(e) {
		c.lostTo = gid
	}
}

// endTransaction forgets what concerned only the transaction that has ended.
func (c *conflictState) endTransaction() { c.unreported, c.sparedTo = nil, time.Time{} }

// retryWithin is how soon after a conflict a client's next transaction counts as another try of the one that lost. It then
// keeps its age, so that it is the oldest some day, and wins.
const retryWithin = 5 * time.Second

// noteLoss notes that the client's transaction of that age lost against another, if that is what e says.
func (c *conflictState) noteLoss(e *mtm.Error, age uint64) {
	if e == nil || !mtm.SafeToRetry(e) {
		return
	}
	if !c.lostLately() {
		c.since, c.losses = age, 0
	}
	c.lostAt = time.Now()
	c.losses++
}

// lostLately reports whether what comes counts as another try.
func (c *conflictState) lostLately() bool { return c.since > 0 && time.Since(c.lostAt) < retryWithin }

// patience bounds how long a session is let be for each time that it lost, and patienceMax in all.
const (
	patience    = 10 * time.Millisecond
	patienceMax = 60 * time.Millisecond
)

// spared reports whether the session is let be for now.
func (c *conflictState) spared(rival Rival) bool {
	if c.losses < 2 && !c.pressing || !c.lostLately() || c.since >= rival.Age {
		return false
	}
	now := time.Now()
	if c.sparedTo.IsZero() {
		c.sparedTo = now.Add(min(time.Duration(c.losses)*patience, patienceMax))
	}
	return now.Before(c.sparedTo)
}

// copyPatience is how long a COPY FROM STDIN that is to end may go on: PostgreSQL heeds no cancel request while it waits for data, and
// would wait for ever for a client who sends none.
const copyPatience = 500 * time.Millisecond

// stalls reports whether the COPY FROM STDIN was to end long ago.
func (c *conflictState) stalls() bool {
	if c.stalled.IsZero() {
		c.stalled = time.Now()
	}
	return time.Since(c.stalled) > copyPatience
}

// report is the error that ended the block behind the client's back, if st is to be answered with it. It is told once.
// ROLLBACK is what the client would say anyway. In a block that had failed before, only what would pass there is told: the
// client would take a COMMIT for done.
func (c *conflictState) report(st *statement.Statement, status byte) *mtm.Error {
	e := c.unreported
	switch {
	case e == nil:
		return nil
	case st != nil && st.Kind == statement.Rollback:
		c.unreported = nil
		return nil
	case status == 'E' && (st == nil || !st.EndsBlock() && st.Kind != statement.Savepoint):
		return nil
	}
	c.unreported = nil
	return e
}

// How long a client who lost waits before he tries again, see session.yield: by how long a commit takes these days, so that a
// turn is a few commits on a slow machine too.
const (
	yieldQuiet = 10 * time.Millisecond  // at least; else two commits, and 10 times that at most
	yieldMax   = 200 * time.Millisecond // at least; else ten commits, and 5 times that at most
)

// pace is how long commits take: from PREPARE's answer to the client's, smoothed.
type pace struct{ mean atomic.Int64 }

func (p *pace) note(d time.Duration) {
	old := p.mean.Load()
	p.mean.CompareAndSwap(old, old+(int64(d)-old)/16)
}

// turn is how long nobody must come before it is a client's turn, and after how long it is in any case.
func (p *pace) turn() (quiet, limit time.Duration) {
	mean := time.Duration(p.mean.Load())
	return min(max(2*mean, yieldQuiet), 10*yieldQuiet), min(max(10*mean, yieldMax), 5*yieldMax)
}

// slow is how long a statement may hold a permit: least, or as long as a commit takes these days, up to 25 times that.
func (p *pace) slow(least time.Duration) time.Duration {
	return min(max(time.Duration(p.mean.Load()), least), 25*least)
}

// yield lets those pass that the client's last transaction lost against, before he tries again: sooner he would only lose
// once more, and cost them the time it takes to end him. So he waits for a moment in which nobody of another node comes: if the
// row is hot, the other node's clients have their turn, one commit after the other without a conflict. When that takes too long it
// is his turn (spared).
//
// The error is that of a client who has cancelled.
func (s *session) yield(ctx context.Context) *mtm.Error {
	s.mu.Lock()
	gid, lately, canceled := s.conflict.lostTo, s.conflict.lostLately(), s.cancel.byClient
	s.conflict.lostTo = mtm.GID{}
	s.mu.Unlock()
	if canceled {
		return asError(context.Canceled)
	}
	if gid.IsZero() || !lately {
		return nil
	}
	quiet, limit := s.srv.pace.turn()
	ctx, done := s.abortable(ctx)
	calm := s.srv.conf.Commits.Yield(ctx, gid, quiet, limit)
	done()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conflict.pressing = !calm
	if s.cancel.byClient {
		return asError(context.Canceled)
	}
	return nil
}
