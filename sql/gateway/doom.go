package gateway

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// Rival is an applying remote transaction that needs a lock that a session holds. It is prepared where it comes from.
type Rival struct {
	GID    mtm.GID
	Cause  *mtm.Error   // what the client is told, a 40001
	Age    uint64       // in microseconds since 1970
	Cancel func() error // has PostgreSQL cancel the session's statement before it returns; nil: Config.Cancel does
}

// Doom ends the transaction of the session whose PostgreSQL process is pid, for rival. A client that has lost more than
// once lately, or waited in vain for its turn, and first tried before rival did, is let be for a moment (patience), to come to
// its commit, where age decides.
// false: there is no such session, or it is in no transaction. true: it will end, or be prepared, or is so by now: who
// waits must look again.
func (s *Server) Doom(pid int32, rival Rival) bool {
	s.mu.Lock()
	sess := s.sessions[pid]
	s.mu.Unlock()
	return sess != nil && sess.doom(rival)
}

// EndAll ends the transactions of all sessions, and what they run, for cause. In databases that are not replicated, of which the gateway knows nothing, it
// cancels what runs.
func (s *Server) EndAll(cause *mtm.Error) {
	for _, sess := range s.all() {
		if sess.profile.replicated() {
			sess.doom(Rival{Cause: cause})
			continue
		}
		sess.mu.Lock()
		sess.cancel.inFlight++
		sess.mu.Unlock()
		s.background(sess.cancelBackend)
	}
}

// all are the sessions now.
func (s *Server) all() []*session {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.sessions))
}

// errStuck is for the client of a transaction that EndStuck ends.
var errStuck = mtm.Conflict("The transaction delayed a change of cluster membership: its deferred triggers were slow or waited for a lock.")

// EndStuck ends the transactions whose PREPARE TRANSACTION takes long. One that PostgreSQL has not begun yet may survive it.
func (s *Server) EndStuck() {
	for _, sess := range s.all() {
		sess.mu.Lock()
		stuck := sess.stuck()
		sess.mu.Unlock()
		if stuck {
			sess.doom(Rival{Cause: errStuck})
		}
	}
}

// Owns reports whether pid is the PostgreSQL process of a session of this gateway. Nobody else may end it: one that Doom
// refused may be about to prepare, and its client would get 08007 for a transaction whose fate is known.
func (s *Server) Owns(pid int32) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sessions[pid] != nil
}

// stuckAfter is how long PREPARE TRANSACTION may be in somebody's way, at least.
const stuckAfter = 300 * time.Millisecond

// stuck reports whether PREPARE TRANSACTION takes long: deferred triggers run in it, and may wait for a client who idles; mu is held.
func (s *session) stuck() bool {
	return (s.commit.phase == commitPreparing || s.commit.hasPermit() && s.unit.step.done) && s.queue.syncs > 0 && !s.unit.step.prepare && time.Since(s.commit.permittedAt) > s.srv.pace.slow(stuckAfter)
}

func (s *session) doom(rival Rival) bool {
	cause := rival.Cause
	s.mu.Lock()
	if s.queue.dead != nil {
		s.mu.Unlock()
		return false
	}
	if s.commit.phase == commitPreparing && !s.stuck() || s.commit.phase == commitWaiting {
		s.mu.Unlock()
		return true
	}
	if s.queue.idle() {
		// Idle, or gathering messages: the client's goroutine rolls the block back.
		ok := s.tx.began // a failed block holds the locks that it took before its savepoint
		if ok && !s.conflict.rollbackDue && !s.conflict.spared(rival) {
			s.conflict.cause, s.conflict.rollbackDue, s.conflict.lostTo = cause, true, rival.GID
			s.srv.count.doomed.Add(1)
			s.cancel.interruptWait() // it may wait for a permit, and holds its rows meanwhile: whoever wants them may be what the gate waits for
			s.wake()
		}
		s.mu.Unlock()
		return ok
	}
	if s.conflict.spared(rival) {
		s.mu.Unlock()
		return true
	}
	if s.commit.hasPermit() && s.unit.step.done && !s.stuck() {
		s.mu.Unlock()
		return true
	}
	again := s.conflict.cause != nil
	s.conflict.cause, s.conflict.lostTo = cause, rival.GID
	if s.queue.onlyBrief() || s.queue.onlyParses() && !again {
		// It is soon over, and a Parse does not fail for what other transactions do: the block ends after it. A Parse may
		// wait for a lock, so not when it is asked for again.
		s.mu.Unlock()
		return true
	}
	if s.queue.copyIn() && s.conflict.stalls() {
		s.queue.fatal = wire.AppendError(nil, 'E', "FATAL", cause)
		s.back.Close()
		s.mu.Unlock()
		return true
	}
	s.cancel.inFlight++
	s.mu.Unlock()
	s.srv.count.doomed.Add(1)
	if rival.Cancel == nil || rival.Cancel() != nil {
		s.srv.background(s.cancelBackend)
		return true
	}
	s.cancelSent()
	return true
}

// isBrief reports whether such a statement is let run by Doom: it waits for nobody, and a driver closes the connection if it fails.
func isBrief(kind statement.Kind) bool { return kind == statement.Begin || kind == statement.Rollback }

// endDoomed ends the block of a client who is not running anything. PostgreSQL is given another in its place, in which
// Parse and Describe still work, as they do for who has not met the conflict yet; what would run there is told of it
// instead, one of the same characteristics, for he may say AND CHAIN. A block that had failed is given one that has failed.
func (s *session) endDoomed(cause *mtm.Error) error {
	s.mu.Lock()
	tx, began := s.tx.status, s.tx.began
	s.mu.Unlock()
	if !began {
		return nil
	}
	s.resetStep(false)
	s.mu.Lock()
	was := s.tx.block
	s.tx.block = block{readOnly: was.readOnly && tx == 'T', native: was.native || tx == 'T', chain: was.chain}
	s.mu.Unlock()
	if s.tx.block.native {
		s.injectText("ROLLBACK AND CHAIN", roleOurs)
	} else {
		s.inject(injRollback, roleOurs)
		s.injectBegin()
	}
	if tx == 'E' {
		s.provoke(cause, true)
	}
	if err := s.syncAndWait(false); err != nil {
		return err
	}
	s.mu.Lock()
	s.conflict.unreported = cmp.Or(cause, s.conflict.unreported) // nil: Doom came again, and its signal hit the ROLLBACK above
	s.conflict.noteLoss(cause, now())
	s.mu.Unlock()
	return nil
}

// untold is conflictState.report, under mu.
func (s *session) untold(st *statement.Statement) *mtm.Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.conflict.report(st, s.tx.status)
}

// hasUntold reports whether untold may have something to say.
func (s *session) hasUntold() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.conflict.unreported != nil
}

// tellDoom answers a Query with what untold gave. A COMMIT ends the block, as one that fails does.
func (s *session) tellDoom(st *statement.Statement, e *mtm.Error) error {
	if !st.EndsBlock() {
		return s.refuse(e)
	}
	if err := s.rollback(); err != nil {
		return err
	}
	s.out.fail(e, 'I')
	return nil
}
