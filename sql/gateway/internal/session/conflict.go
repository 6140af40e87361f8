package session

import (
	"cmp"
	"context"
	"slices"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// Winner is a remote transaction that needs a lock that the session holds.
type Winner struct {
	GID   mtm.GID
	Cause *mtm.Error // what the client is told
	Age   uint64
}

// conflict is the abort that is under way, and the client's recent losses, which give its retries priority.
//
// An abort begins with cause. A running statement is cancelled, and fails with cause. An idle block is marked rollbackDue; the session
// replaces it, and keeps the error in untold for the client's next statement.
type conflict struct {
	cause       *mtm.Error
	rollbackDue bool
	replacing   bool // PostgreSQL has not rolled the block back yet
	untold      *mtm.Error
	stalled     time.Time // when the running COPY FROM STDIN was first asked to end

	since    uint64    // the age of the client's first try, if its last one lost; else 0
	lostAt   time.Time // when that was
	losses   int       // how many tries have lost
	lostTo   mtm.GID   // the winner, or the client's own losing transaction; zero once it was waited for
	pressing bool      // that wait timed out
	sparedTo time.Time // until then the transaction is not aborted
}

const (
	// retryWithin is how soon after a conflict a client's next transaction counts as another try. It keeps its age, so that it wins some day.
	retryWithin = 5 * time.Second
	// patience is how long a session is spared for each time that it lost, up to patienceMax.
	patience, patienceMax = 10 * time.Millisecond, 60 * time.Millisecond
	// copyPatience is how long a COPY FROM STDIN may outlast its abort: PostgreSQL heeds no cancel request while it waits for data.
	copyPatience = 500 * time.Millisecond
)

func (c *conflict) aborting() bool { return c.rollbackDue && c.cause != nil }

// takeCause ends the abort that is under way, and counts it as the loss of a transaction of that age. nil: there is none.
func (c *conflict) takeCause(age uint64, now time.Time) *mtm.Error {
	e := c.cause
	c.cause, c.rollbackDue = nil, false
	c.noteLoss(e, age, now)
	return e
}

// noteLoss notes that a transaction of that age has lost against another, if that is what e says.
func (c *conflict) noteLoss(e *mtm.Error, age uint64, now time.Time) {
	if e == nil || !mtm.SafeToRetry(e) {
		return
	}
	if !c.lostLately(now) {
		c.since, c.losses = age, 0
	}
	c.lostAt = now
	c.losses++
}

// noteOutcome records how the commit of gid ended; e is nil if it committed.
func (c *conflict) noteOutcome(gid mtm.GID, age uint64, e *mtm.Error, now time.Time) {
	if c.noteLoss(e, age, now); e == nil {
		c.since, c.lostTo, c.pressing = 0, mtm.GID{}, false
	} else if mtm.SafeToRetry(e) {
		c.lostTo = gid
	}
}

func (c *conflict) lostLately(now time.Time) bool {
	return c.since > 0 && now.Sub(c.lostAt) < retryWithin
}

// spared reports whether the transaction may go on for a moment, to reach its commit, where age decides. That is so if the client has lost
// more than once lately, or has waited in vain for its turn, and first tried before the winner did.
func (c *conflict) spared(by Winner, now time.Time) bool {
	if c.losses < 2 && !c.pressing || !c.lostLately(now) || c.since >= by.Age {
		return false
	}
	if c.sparedTo.IsZero() {
		c.sparedTo = now.Add(min(time.Duration(c.losses)*patience, patienceMax))
	}
	return now.Before(c.sparedTo)
}

// stalls reports whether the COPY FROM STDIN was to end long ago.
func (c *conflict) stalls(now time.Time) bool {
	if c.stalled.IsZero() {
		c.stalled = now
	}
	return now.Sub(c.stalled) > copyPatience
}

// tells reports whether st is to be answered with untold. ROLLBACK is what the client would say anyway. In a block that had failed before,
// only what would pass there is told: the client would take a COMMIT for done.
func (c *conflict) tells(st plan.Statement, status plan.Status) bool {
	return c.untold != nil && st.Kind != statement.Rollback && (status != plan.Failed || st.EndsBlock() || st.Kind == statement.Savepoint)
}

// tell gives untold, once, if st is to be answered with it.
func (c *conflict) tell(st plan.Statement, status plan.Status) (e *mtm.Error) {
	if c.tells(st, status) {
		e = c.untold
	}
	if e != nil || st.Kind == statement.Rollback {
		c.untold = nil
	}
	return e
}

// soonOver reports whether what is owed needs no cancel request. A Parse does not fail for what other transactions do, but it may wait for a
// lock: so not if the abort is asked for again.
func soonOver(owed []backend.Expect, again bool) bool {
	brief := func(e backend.Expect) bool { return e.Traits&backend.Brief != 0 }
	other := func(e backend.Expect) bool { return !brief(e) && e.Op != 'C' && e.Op != 'S' }
	runs := func(e backend.Expect) bool { return e.Op != 'P' && e.Op != 'D' && e.Op != 'C' && e.Op != 'S' }
	return slices.ContainsFunc(owed, brief) && !slices.ContainsFunc(owed, other) || !again && !slices.ContainsFunc(owed, runs)
}

// replaceBlock ends the block of a client that runs nothing. PostgreSQL gets another with the same characteristics, in which Parse and
// Describe still work, as they would if the conflict had not been met yet. A block that had failed is replaced by one that has.
func (s receiver) replaceBlock(cause *mtm.Error) {
	b, failed := &s.plan.Block, s.plan.Status == plan.Failed
	*b = plan.Block{ReadOnly: b.ReadOnly && s.plan.Status == plan.InBlock, Native: b.Native || s.plan.Status == plan.InBlock, Chain: b.Chain}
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
		s.result, s.conflict.untold, s.conflict.replacing = result{}, cmp.Or(cause, s.conflict.untold), false
		s.conflict.noteLoss(cause, s.micros(), s.env.Now())
		s.then(s.bound.receive)
	})
}

var errCanceled = wire.AsError(context.Canceled)

// yield lets those pass that the client's last transaction lost against, before it tries again. Sooner it would only lose once more. So it
// waits for a moment in which no other node changes those rows: if one is hot, the clients of the other node have their turn, one commit
// after the other. When that takes too long it is this client's turn (spared). The error is that of a client that has cancelled.
func (s *Session) yield(next func(*mtm.Error)) {
	gid := s.conflict.lostTo
	s.conflict.lostTo = mtm.GID{}
	switch {
	case s.end.cause != nil:
		s.then(closer{s}.lost)
	case s.cancel.byClient:
		next(errCanceled)
	case gid.IsZero() || !s.conflict.lostLately(s.env.Now()):
		next(nil)
	default:
		s.call(Yield{gid}, func(r Result) {
			s.conflict.pressing = !r.OK
			s.yield(next)
		})
	}
}

// Pace is how long commits take on the node, from the answer to PREPARE TRANSACTION to the outcome. The session's patience follows it, so
// that a turn is a few commits on a slow machine too.
type Pace struct {
	Commit  time.Duration // smoothed
	MinSlow time.Duration // gateway.Config.SlowStatement
}

// After is the Commit that follows one more commit, which took d.
func (p Pace) After(d time.Duration) time.Duration { return p.Commit + (d-p.Commit)/16 }

// The least values of Turn.
const yieldQuiet, yieldMax = 10 * time.Millisecond, 200 * time.Millisecond

// Turn is how long no other node must come before it is the turn of a client that has lost, and after how long it is in any case.
func (p Pace) Turn() (quiet, limit time.Duration) {
	return min(max(2*p.Commit, yieldQuiet), 10*yieldQuiet), min(max(10*p.Commit, yieldMax), 5*yieldMax)
}

// Long is how long a transaction must have run to count as long work.
func (p Pace) Long() time.Duration { return min(max(4*p.Commit, 100*time.Millisecond), time.Second) }

// slow is least, or as long as a commit takes, up to 25 times that.
func (p Pace) slow(least time.Duration) time.Duration { return min(max(p.Commit, least), 25*least) }
