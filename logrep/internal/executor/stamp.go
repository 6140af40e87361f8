package executor

import (
	"fmt"
)

// A session stamps its commits by giving them a position of its replication origin, which PostgreSQL stores in the commit record.

// setStamp also sets the commit time that logical decoding reports, which under a replication origin would stay that of the session's first commit.
const setStamp = "SELECT pg_catalog.pg_replication_origin_xact_setup($1, pg_catalog.clock_timestamp())"

// HasOrigin reports whether the session has a replication origin, without which it cannot stamp.
func (s *Session) HasOrigin() bool { return s.hasOrigin }

// QueueStamp makes the session's next commits and rollbacks carry stamp. It goes out in one write with the simple queries that follow, and its
// answer comes in one with theirs: call StampAnswer first. It waits for no lock, whose holder could be the transaction that is to be ended.
func (s *Session) QueueStamp(stamp uint64) {
	s.queue(s.lasting("BEGIN"), nil, sentStmt{}) // a transaction block can be ended without a Sync, which would cost a write
	s.queue(s.lasting("SET LOCAL lock_timeout = 1"), nil, sentStmt{})
	s.queue(s.statement(setStamp), [][]byte{fmt.Appendf(nil, "%X/%X", stamp>>32, uint32(stamp))}, sentStmt{})
	s.queue(s.lasting("COMMIT"), nil, sentStmt{})
}

// StampAnswer reads the answer to QueueStamp. If that has failed, PostgreSQL has skipped the queries that followed.
func (s *Session) StampAnswer() (stamped bool, err error) {
	err = s.answers()
	if _, broken := err.(*BrokenError); broken {
		return false, err
	}
	if err != nil {
		return false, s.Rollback()
	}
	s.settled()
	return true, nil
}
