package session

import (
	"cmp"
	"context"
	"slices"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// Winner is a remote transaction that needs a lock that the session holds.
type Winner struct {
	GID   mtm.GID
	Cause *mtm.Error // the error that the losing client gets
	Age   uint64
}

// conflict tracks the abort of the session's transaction by a remote one, and the client's recent lost conflicts, which give its retries priority.
//
// An abort begins when cause is set. A running statement is cancelled, and fails with cause. An idle transaction is marked rollbackDue: the session
// rolls it back to free its locks, and begins a new one, since the client believes that one is open. The client's next statement gets the error
// (unreportedError).
type conflict struct {
	cause           *mtm.Error
	rollbackDue     bool
	replacing       bool // the ROLLBACK of an aborted idle block was sent, and is not answered yet
	unreportedError *mtm.Error
	// stalled is when the gateway first tried to abort the running COPY FROM STDIN, which ignores cancel requests while it waits for data. After
	// copyPatience, the session is disconnected instead.
	stalled time.Time

	// since is the timestamp of the client's first attempt if its last attempt lost a conflict, and otherwise 0. A retry keeps it, since the older
	// transaction wins.
	since uint64
	// lostAt is when the client last lost a conflict.
	lostAt time.Time
	// losses counts the conflicts with other nodes that the client has lost in a row. After several, a remote transaction that needs its locks must
	// wait a few milliseconds for each loss before aborting it.
	losses int
	// retries is true from a lost conflict until a block has taken the turn before its snapshot.
	retries bool
	// sparedTo is the time until which remote transactions may not abort the open one. A client that keeps losing conflicts gets this time to reach
	// its commit.
	sparedTo time.Time
}

const (
	// retryWithin is how soon after a lost conflict a client's next transaction counts as a retry. A retry keeps the age of the first attempt, so
	// that it wins eventually.
	retryWithin = 5 * time.Second
	// patience is how long a remote transaction's request to abort the session's transaction is postponed, for each conflict that the client has lost
	// in a row. patienceMax bounds the total.
	patience, patienceMax = 10 * time.Millisecond, 60 * time.Millisecond
	// copyPatience is how long a COPY FROM STDIN may outlast its abort: PostgreSQL heeds no cancel request while it waits for data.
	copyPatience = 500 * time.Millisecond
)

func (c *conflict) aborting() bool { return c.rollbackDue && c.cause != nil }

// takeCause returns and clears the error with which the session's transaction is to be aborted, usually for a remote one that needs its locks, or
// returns nil. It remembers age, the transaction's timestamp, so that the client's retry ranks as equally old in conflicts.
func (c *conflict) takeCause(age uint64, now time.Time) *mtm.Error {
	e := c.cause
	c.cause, c.rollbackDue = nil, false
	c.noteLoss(e, age, now)
	return e
}

// noteLoss records that a transaction with the given age has lost a conflict. It does nothing unless e is an error that is safe to retry.
func (c *conflict) noteLoss(e *mtm.Error, age uint64, now time.Time) {
	if e == nil || !mtm.SafeToRetry(e) {
		return
	}
	if !c.lostLately(now) {
		c.since, c.losses = age, 0
	}
	c.lostAt, c.retries = now, true
	c.losses++
}

// noteOutcome updates the client's record of lost conflicts after a commit; e is nil if it succeeded. Success clears the record. After a conflict,
// the retry will keep the timestamp age as its priority.
func (c *conflict) noteOutcome(age uint64, e *mtm.Error, now time.Time) {
	if c.noteLoss(e, age, now); e == nil {
		c.since, c.retries = 0, false
	}
}

func (c *conflict) lostLately(now time.Time) bool {
	return c.since > 0 && now.Sub(c.lostAt) < retryWithin
}

// spared reports whether the transaction may run up to patienceMax longer, although the remote transaction by needs its locks, to reach its commit,
// where the older one wins. The client's first attempt must be older than by. It must also have lost repeatedly.
func (c *conflict) spared(by Winner, now time.Time) bool {
	if c.losses < 2 || !c.lostLately(now) || c.since >= by.Age {
		return false
	}
	if c.sparedTo.IsZero() {
		c.sparedTo = now.Add(min(time.Duration(c.losses)*patience, patienceMax))
	}
	return now.Before(c.sparedTo)
}

// stalls reports whether a COPY FROM STDIN is still running copyPatience after the gateway first cancelled it for a conflicting remote transaction.
// PostgreSQL ignores cancel requests while it waits for the client's data. The first call starts the clock.
func (c *conflict) stalls(now time.Time) bool {
	if c.stalled.IsZero() {
		c.stalled = now
	}
	return now.Sub(c.stalled) > copyPatience
}

// mustReport reports whether st must fail with the error of a conflict that aborted the transaction while the client was idle. A ROLLBACK need not,
// since the client would send that after the error anyway. In a block that had already failed, only COMMIT, savepoint commands and the like get the
// error, since PostgreSQL refuses all others by itself.
func (c *conflict) mustReport(st plan.Statement, status plan.Status) bool {
	return c.unreportedError != nil && st.Kind != statement.Rollback && (status != plan.Failed || st.EndsBlock() || st.Kind == statement.Savepoint)
}

// takeUnreported returns and clears the error of a conflict that aborted the transaction while the client was idle, if st must fail with it. A
// ROLLBACK clears the error without reporting it.
func (c *conflict) takeUnreported(st plan.Statement, status plan.Status) (e *mtm.Error) {
	if c.mustReport(st, status) {
		e = c.unreportedError
	}
	if e != nil || st.Kind == statement.Rollback {
		c.unreportedError = nil
	}
	return e
}

// needsNoCancel reports whether the outstanding messages will finish quickly, so that aborting their transaction needs no cancel request. Clients
// expect no conflict error from a Parse, so it is spared at first. If the remote transaction is still blocked (again), the Parse may be waiting for a
// lock, and is cancelled.
func needsNoCancel(owed []backend.Expect, again bool) bool {
	brief := func(e backend.Expect) bool { return e.Traits&backend.Brief != 0 }
	other := func(e backend.Expect) bool { return !brief(e) && e.Op != 'C' && e.Op != 'S' }
	runs := func(e backend.Expect) bool { return e.Op != 'P' && e.Op != 'D' && e.Op != 'C' && e.Op != 'S' }
	return slices.ContainsFunc(owed, brief) && !slices.ContainsFunc(owed, other) || !again && !slices.ContainsFunc(owed, runs)
}

// replaceBlock rolls back the transaction of an idle client that has lost a conflict, which frees its locks, and begins an empty one with the same
// modes. The client gets the conflict's error with its next statement; a Parse or Describe still succeeds, since in PostgreSQL those never fail for a
// conflict. If the old block had failed, the new one is made to fail too.
func (s receiver) replaceBlock(cause *mtm.Error) {
	s.leaveTurn()
	b, failed := &s.plan.Block, s.plan.Status == plan.Failed
	*b = plan.Block{ReadOnly: b.ReadOnly && s.plan.Status == plan.InBlock, Native: b.Native || s.plan.Status == plan.InBlock, Chain: b.Chain}
	if s.plan.TracksOrigin() && !failed {
		s.add(backend.Gateway, plan.ForgetOrigin)
		s.pg.AddSync(backend.Gateway) // the rollback must run even if this fails
	}
	if s.result = (result{}); b.Native {
		s.add(backend.Gateway, plan.Once("ROLLBACK AND CHAIN").Flagged(plan.Ends))
	} else {
		s.add(backend.Gateway, plan.Rollback, s.plan.BeginStep())
	}
	if failed {
		s.pg.AddError(cause, backend.Gateway)
	}
	s.conflict.replacing = true
	s.sync(backend.Gateway, func() {
		s.result, s.conflict.unreportedError, s.conflict.replacing = result{}, cmp.Or(cause, s.conflict.unreportedError), false
		s.conflict.noteLoss(cause, s.micros(), s.env.Now())
		s.then(s.bound.receive)
	})
}

var errCanceled = wire.AsError(context.Canceled)

// Pace measures how long commits take on the node, from the response to PREPARE TRANSACTION to the outcome. The session's timeouts scale with it,
// so that they span a few commits on a slow machine too.
type Pace struct {
	Commit time.Duration // the moving average of the duration of commits
	// MinSlow is the least time for which a statement that was sent together with its PREPARE TRANSACTION may run.
	// Such a statement blocks changes of cluster membership, so after that it is cancelled, and repeated with a separate commit.
	MinSlow time.Duration
}

// After returns the new moving average for p.Commit, after one more commit that took d.
func (p Pace) After(d time.Duration) time.Duration { return p.Commit + (d-p.Commit)/16 }

// Long returns how long a transaction must have run to count as long-running. In conflicts, where the older transaction wins, such a transaction is
// ranked by its start instead of by its commit.
func (p Pace) Long() time.Duration { return min(max(4*p.Commit, 100*time.Millisecond), time.Second) }

// slow returns how long a statement or PREPARE TRANSACTION that blocks others may run before it is cancelled: the average duration of a commit,
// clamped between least and 25 times least.
func (p Pace) slow(least time.Duration) time.Duration { return min(max(p.Commit, least), 25*least) }
