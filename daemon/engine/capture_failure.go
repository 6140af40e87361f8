package engine

import (
	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/sql/gateway"
)

// abortSession implements logrep.Config.AbortSession.
func (s *sink) abortSession(pid uint32, cause *mtm.Error) bool {
	if gid, open := s.gateway.Holds(int32(pid)); open {
		s.mail.post(coordinator.Cancelled{GID: gid, Err: cause})
		return true
	}
	return s.gateway.Doom(int32(pid), gateway.Rival{Cause: cause}) || s.gateway.Owns(int32(pid))
}
