package gateway

import (
	"mtm"
	"mtm/sql/gateway/internal/wire"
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
		s.out.fail(e, 'I')
		return nil
	}
	if !u.ext || u.metas[0].silent {
		s.out.dropLastComplete()
	}
	s.out.release(wire.AppendReady(wire.AppendError(s.finishCloses(u.metas), 'E', "ERROR", e), 'I'))
	return s.send()
}
