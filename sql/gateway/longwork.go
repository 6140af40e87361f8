package gateway

import (
	"context"
	"fmt"
	"time"

	"mtm"
)

// Long work wins against remote transactions (the daemon decides that, from Standing), and commits with an age that keeps it winning.
// A statement that lost against such work waits for its end before it is repeated.

// Work is long after as much time as a few commits take, within these bounds.
const (
	longCommits = 4
	longMin     = 100 * time.Millisecond
	longMax     = time.Second
)

// LongAfter is how long a transaction must have run to count as long work.
func (s *Server) LongAfter() time.Duration {
	return min(max(longCommits*time.Duration(s.pace.mean.Load()), longMin), longMax)
}

// Standing is what the gateway knows of a session's claim to win a conflict.
type Standing struct {
	Direct             bool    // it is no session of the gateway's, and nothing else is known
	TableLock          bool    // its transaction has run DDL, TRUNCATE or LOCK TABLE
	SessionLock        bool    // it holds a cluster-wide advisory lock of session level, as migration tools do, which cannot retry
	KeepsAdvisoryLocks bool    // Doom would not release its advisory locks
	Committing         bool    // it has a permit
	FirstTry           uint64  // the age of the client's first try, if this is a later one; else 0
	Commit             mtm.GID // the commit that is under way; zero: none
}

// Standing describes the session of PostgreSQL process pid.
func (s *Server) Standing(pid int32) Standing {
	s.mu.Lock()
	sess := s.sessions[pid]
	s.mu.Unlock()
	if sess == nil {
		return Standing{Direct: true}
	}
	keeps := s.KeepsAdvisoryLocks(pid)
	sess.mu.Lock()
	defer sess.mu.Unlock()
	st := Standing{
		TableLock: sess.tx.block.locksTables(), KeepsAdvisoryLocks: keeps, Committing: sess.commit.hasPermit(), Commit: sess.commit.gid,
		SessionLock: sess.advisory.lasting.Load(),
	}
	if sess.conflict.lostLately() {
		st.FirstTry = sess.conflict.since
	}
	return st
}

func (b block) locksTables() bool { return b.ddl || b.tableLock }

// workAge is the age with which the open transaction commits, if a short one would have age. mu is held.
func (s *session) workAge(age uint64) uint64 {
	if !s.tx.began {
		return age
	}
	start := min(age, uint64(s.tx.beganAt.UnixMicro()))
	switch {
	case s.tx.block.locksTables() || s.advisory.lasting.Load():
		if s.conflict.lostLately() {
			start = min(start, mtm.StartOf(s.conflict.since, start))
		}
		return start - mtm.HeadStart
	case time.Since(s.tx.beganAt) >= s.srv.LongAfter():
		return start
	}
	return age
}

// winnerWait is a session's wait for long work that its statement lost against.
type winnerWait struct {
	winner mtm.Winner
	end    context.CancelCauseFunc
}

// awaitedWinner is the winner that a statement waited for last. Waits in a row for the same one are one wait to lock_timeout.
type awaitedWinner struct {
	winner mtm.Winner
	since  time.Time
}

// begin notes a wait for winner, and returns how long it has been waited for already.
func (a *awaitedWinner) begin(winner mtm.Winner) time.Duration {
	if winner.Advisory {
		winner.Began = 0 // the lock outlasts its transactions
	}
	if a.since.IsZero() || a.winner != winner {
		*a = awaitedWinner{winner, time.Now()}
	}
	return time.Since(a.since)
}

// RetryWaits lists the sessions, by PostgreSQL process, that wait for a winner before their statement is repeated.
func (s *Server) RetryWaits() map[int32]mtm.Winner {
	waits := map[int32]mtm.Winner{}
	for _, sess := range s.all() {
		sess.mu.Lock()
		if w := sess.conflict.awaits; w != nil {
			waits[sess.pid] = w.winner
		}
		sess.mu.Unlock()
	}
	return waits
}

// EndRetryWait fails the statement of session pid with cause, and reports true, if it is one of RetryWaits.
func (s *Server) EndRetryWait(pid int32, cause *mtm.Error) bool {
	s.mu.Lock()
	sess := s.sessions[pid]
	s.mu.Unlock()
	if sess == nil {
		return false
	}
	sess.mu.Lock()
	defer sess.mu.Unlock()
	w := sess.conflict.awaits
	if w != nil {
		w.end(cause)
	}
	return w != nil
}

func (s *session) setAwaits(w *winnerWait) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conflict.awaits = w
	if w == nil && s.conflict.since > 0 { // the wait is part of the try, however long it was
		s.conflict.lostAt = time.Now()
	}
}

// clientTimeouts is the session's settings that bound a wait; 0: none.
type clientTimeouts struct{ idle, lock, statement time.Duration }

const timeoutsSQL = "SELECT pg_catalog.string_agg(setting, ' ' ORDER BY name) FROM pg_catalog.pg_settings WHERE name OPERATOR(pg_catalog.=) " +
	"ANY ('{idle_session_timeout,lock_timeout,statement_timeout}'::pg_catalog.text[])"

func (s *session) askTimeouts() (t clientTimeouts, failure *mtm.Error, err error) {
	s.resetStep(false)
	s.injectText(timeoutsSQL, roleAsk)
	st, err := s.carry()
	if err != nil || st.err != nil {
		return t, st.err, err
	}
	if _, err := fmt.Sscan(st.value, &t.idle, &t.lock, &t.statement); err != nil {
		return t, nil, fmt.Errorf("read the session's timeouts from %q: %w", st.value, err)
	}
	return clientTimeouts{t.idle * time.Millisecond, t.lock * time.Millisecond, t.statement * time.Millisecond}, nil, nil
}

// maxWaitPause bounds the pause, in milliseconds, that keeps repetitions from spinning if each winner has ended before it is waited for.
const maxWaitPause = 100

// waitCheck is how often a waiting session checks that it may go on. That also keeps it from idle_session_timeout.
const waitCheck = time.Second

// awaitWinner waits for the end of what u lost against, as PostgreSQL would wait for its lock. If that end is seen, the next attempt does
// not count against Config.RetryAutocommit. began is when the client's statement did. failure ends the statement, and err the session.
func (s *session) awaitWinner(ctx context.Context, u *unit, began time.Time) (failure *mtm.Error, err error) {
	lost := u.lost
	if u.lost = nil; lost == nil || lost.Winner == nil || s.srv.conf.AwaitWinner == nil {
		return nil, nil
	}
	timeouts, failure, err := s.askTimeouts()
	if failure != nil || err != nil {
		return failure, err
	}
	ctx, done := s.abortable(ctx)
	defer done()
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	expire := func(after time.Duration, code, setting string) *time.Timer {
		return time.AfterFunc(after, func() {
			end(&mtm.Error{Code: code, Msg: "canceling statement due to " + setting + " timeout", Detail: lost.Detail})
		})
	}
	if waited := u.awaited.begin(*lost.Winner); timeouts.lock > 0 {
		defer expire(timeouts.lock-waited, "55P03", "lock").Stop()
	}
	if timeouts.statement > 0 {
		left := timeouts.statement - time.Since(began)
		defer expire(left, mtm.CodeQueryCanceled, "statement").Stop()
	}
	s.setAwaits(&winnerWait{*lost.Winner, end})
	defer s.setAwaits(nil)
	ended := make(chan error, 1)
	go func() { ended <- s.srv.conf.AwaitWinner(ctx, *lost.Winner) }()
	every := waitCheck
	if timeouts.idle > 0 {
		every = min(every, timeouts.idle/2)
	}
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		select {
		case unseen := <-ended:
			if ctx.Err() != nil {
				return asError(context.Cause(ctx)), err
			}
			if unseen == nil {
				u.waits++
			}
			return nil, nil
		case <-tick.C:
		case <-s.over:
		}
		if _, failure, err = s.askTimeouts(); err != nil {
			end(err)
			<-ended //nolint:errcheck // the session is over, whatever the wait gave
			return nil, err
		}
		if failure == nil {
			failure = s.srv.conf.Commits.Refused()
		}
		if failure != nil {
			end(failure)
		}
	}
}
