package gateway

import (
	"mtm"
)

// The session as an owner of cluster-wide locks, of any kind.

// lockOwner is what orders and ends a session's locks. session.mu guards it.
type lockOwner struct {
	lastLive mtm.GID // the last transaction that committed, or may have
	lost     bool    // the cluster no longer counts the session's locks
}

func (s *session) committing() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.commit.phase != commitIdle
}

// releaseAfter is the transaction that must be finished on all members before another session gets a lock of this one.
func (s *session) releaseAfter() mtm.GID {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.commit.phase != commitIdle {
		return s.commit.gid
	}
	return s.commit.owner.lastLive
}

// releaseAllLocks is for the end of the session, after that of PostgreSQL's goroutine.
func (s *session) releaseAllLocks() {
	s.endRequest(false)
	s.advisory.mu.Lock()
	s.advisory.closed = true
	s.advisory.mu.Unlock()
	if locks := s.srv.conf.Locks; locks != nil {
		locks.ReleaseAll(s.pid, s.releaseAfter())
	}
}
