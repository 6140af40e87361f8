package gateway

import (
	"mtm"
	"mtm/sql/gateway/internal/wire"
)

var errLocksLost = &mtm.Error{
	Code: mtm.CodeCannotConnect, Msg: "terminating connection because its cluster-wide locks were lost",
	Detail: "The other nodes went on without this one, and may have granted the locks to other sessions.",
	Hint:   "Reconnect, and take the locks again.",
}

// LocksLost ends the session whose PostgreSQL process is pid, because its cluster-wide locks are gone. Its connection to PostgreSQL is
// closed on return, so it prepares nothing under a later permit.
func (s *Server) LocksLost(pid int32) {
	s.mu.Lock()
	sess := s.sessions[pid]
	s.mu.Unlock()
	if sess == nil {
		return
	}
	sess.mu.Lock()
	defer sess.mu.Unlock()
	sess.queue.fatal = wire.AppendError(nil, 'E', "FATAL", errLocksLost)
	sess.cancel.interruptWait()
	_ = sess.back.Close() // it may be closed already
}
