package gateway

import (
	"encoding/binary"
	"slices"

	"mtm/sql/gateway/internal/wire"

	"mtm"
)

// When the commit of a statement outside of a block fails, as on a deferred constraint, PostgreSQL has sent the statement's rows already. The
// CommandComplete of an Execute precedes the error, too; that of a Query's last statement does not. The gateway answers likewise when the error
// is PostgreSQL's own. When the cluster refuses the commit, it sends no results.

// fromPostgres reports whether e is passed on as PostgreSQL raised it.
func fromPostgres(e *mtm.Error) bool {
	_, raw := e.Err.(wire.RawError)
	return raw
}

// failAtEnd tells the client that the commit of u, whose answer is buffered, failed with e.
func (s *session) failAtEnd(u *unit, e *mtm.Error) error {
	if !fromPostgres(e) {
		s.fail(e, 'I')
		return nil
	}
	if !u.ext || u.metas[0].silent {
		s.dropLastComplete()
	}
	s.release(wire.AppendReady(wire.AppendError(s.finishCloses(u.metas), 'E', "ERROR", e), 'I'))
	return s.send()
}

// dropLastComplete removes the last CommandComplete from what is buffered.
func (s *session) dropLastComplete() {
	s.outMu.Lock()
	defer s.outMu.Unlock()
	if s.holdAt < 0 {
		return
	}
	from, to := 0, 0
	for at := s.holdAt; at < len(s.out); {
		next := at + 1 + int(binary.BigEndian.Uint32(s.out[at+1:]))
		if s.out[at] == 'C' {
			from, to = at, next
		}
		at = next
	}
	s.out = slices.Delete(s.out, from, to)
}
