package gateway

import (
	"time"

	"mtm"
	"mtm/sql/gateway/internal/wire"
)

var errLocksLost = &mtm.Error{
	Code: mtm.CodeCannotConnect, Msg: "terminating connection because its cluster-wide locks were lost",
	Detail: "The other nodes went on without this one, and may have granted the locks to other sessions.",
	Hint:   "Reconnect, and take the locks again.",
}

// LocksLost ends the session whose PostgreSQL process is pid, because its cluster-wide locks are gone. On return it can get no further
// permit. A commit that is under way learns its outcome first. It does not block.
func (s *Server) LocksLost(pid int32) {
	s.mu.Lock()
	sess := s.sessions[pid]
	s.mu.Unlock()
	if sess != nil {
		sess.loseLocks()
	}
}

// lostRetry is how often LocksLost looks whether a commit that is under way has ended.
const lostRetry = 10 * time.Millisecond

func (s *session) loseLocks() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.commit.owner.lost = true
	if s.queue.dead != nil {
		return
	}
	if s.commit.phase == commitPreparing || s.commit.phase == commitWaiting {
		time.AfterFunc(lostRetry, s.loseLocks)
		return
	}
	s.queue.fatal = wire.AppendError(nil, 'E', "FATAL", errLocksLost)
	_ = s.back.Close()
	s.cancel.interruptWait()
	if !s.queue.idle() { // PostgreSQL would go on with the statement, and keep the local locks
		s.cancel.inFlight++
		s.srv.background(s.cancelBackend)
	}
}

// locksLost is the error for a session that may commit nothing any more; nil for any other.
func (s *session) locksLost() *mtm.Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.commit.owner.lost {
		return errLocksLost
	}
	return nil
}
