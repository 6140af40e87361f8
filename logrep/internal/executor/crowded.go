package executor

import "sync/atomic"

// A session prepares about five statements for each table that it writes, and PostgreSQL keeps some 30 kB for each statement. A session may
// always keep ownStmts. It may keep more while all sessions together have at most sharedStmts: the busy workers of an application with a
// thousand tables then need not plan each statement anew.
const (
	ownStmts    = 2000
	sharedStmts = 32_000
)

// allStmts counts the prepared statements of this process's sessions, as each had them when it last began a transaction.
var allStmts atomic.Int64

// crowded reports whether the session must drop its prepared statements.
func (s *Session) crowded() bool {
	if s.share(s.nstmt) <= sharedStmts || s.nstmt <= ownStmts {
		return false
	}
	s.share(0)
	return true
}

// share says that the session has n prepared statements, and gives the number of all sessions.
func (s *Session) share(n int) int64 {
	all := allStmts.Add(int64(n - s.shared))
	s.shared = n
	return all
}
