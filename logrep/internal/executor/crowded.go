package executor

import "sync/atomic"

// These limits bound the memory for prepared statements. A session prepares about five for each table that it writes, and PostgreSQL keeps some 30
// kB for each. A session may always keep ownStmts statements. It may keep more while all sessions together have at most sharedStmts, so that busy
// workers of an application with a thousand tables need not plan each statement again.
const (
	ownStmts    = 2000
	sharedStmts = 32_000
)

// allStmts counts the prepared statements of all sessions, to bound their memory in PostgreSQL. A session updates it as it begins a transaction.
var allStmts atomic.Int64

// crowded reports whether the session must deallocate its prepared statements to save PostgreSQL's memory. It must if it has more than ownStmts, and
// all sessions of this process together have more than sharedStmts.
func (s *Session) crowded() bool {
	if s.share(s.prepared()) <= sharedStmts || s.prepared() <= ownStmts {
		return false
	}
	s.share(0)
	return true
}

// share updates the process-wide count of prepared statements (allStmts), given that this session now has n, and returns the new total.
func (s *Session) share(n int) int64 {
	all := allStmts.Add(int64(n - s.shared))
	s.shared = n
	return all
}
