package gateway

import (
	"sync/atomic"

	"mtm/sql/gateway/internal/session"
)

// Stats counts what happened since the server started, but for Sessions, which is what there is now.
type Stats struct {
	Sessions        int64 // open
	Accepted        int64 // connections
	Rejected        int64 // connections that did not get as far as a session
	Statements      int64 // simple queries, and batches of extended messages
	Wrapped         int64 // statements that were given a block of their own
	Repeated        int64 // reads that turned out to write (25006) and were run again
	Retried         int64 // statements run again after 40001
	Slow            int64 // statements run again because they held the right to prepare for too long
	Prepared        int64 // transactions prepared
	Committed       int64 // of these
	Aborted         int64 // of these
	PlainCommits    int64 // blocks that had written nothing that is replicated
	Cancelled       int64 // cancel requests
	Doomed          int64 // statements and blocks ended for a remote transaction
	Refused         int64 // statements refused
	StorageErrors   int64 // statements that failed because a file of a table or an index could not be read or written
	BytesFromClient int64
	BytesToClient   int64
}

type counters struct {
	of [session.Counters]atomic.Int64

	sessions, accepted, rejected, cancelled, fromClient, toClient atomic.Int64
}

// Stats gives the counters as they are now.
func (s *Server) Stats() Stats {
	c := &s.count
	of := func(which session.Counter) int64 { return c.of[which].Load() }
	return Stats{
		Sessions: c.sessions.Load(), Accepted: c.accepted.Load(), Rejected: c.rejected.Load(), Cancelled: c.cancelled.Load(),
		Statements: of(session.Statements), Wrapped: of(session.Wrapped), Repeated: of(session.Repeated), Retried: of(session.Retried),
		Slow: of(session.Slow), Prepared: of(session.Prepared), Committed: of(session.Committed), Aborted: of(session.Aborted),
		PlainCommits: of(session.PlainCommits), Doomed: of(session.Conflicts), Refused: of(session.Refused), StorageErrors: of(session.StorageErrors),
		BytesFromClient: c.fromClient.Load(), BytesToClient: c.toClient.Load(),
	}
}
