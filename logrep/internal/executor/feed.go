package executor

import (
	"context"
	"slices"
	"strings"
	"time"

	"mtm"
	"mtm/logrep/internal/postgres"
)

// A "feed" is a user's logical replication slot. It decodes what this node has written, not what the origin did. So a transaction checks for a feed
// before it first merges, reorders or rewrites a change. A transaction that does none of these never checks.
//
// The transaction takes its transaction ID before it checks. A slot is visible from the start of its creation, and starts decoding only after all
// transactions that had an ID by then. So a slot that the transaction does not see never decodes it.

// feedState records whether one PostgreSQL transaction has checked for a user's logical slot (a feed), and what it found.
type feedState uint8

const (
	feedUnknown feedState = iota
	feedAbsent
	feedPresent
)

const (
	// feedFoundMessage appears in the error that makes a transaction be applied again with its changes in their original order, as a user's logical
	// slot must see them. To save a round trip, the first attempt assumed that there is no such slot, and was free to reorder them.
	feedFoundMessage = "mtm: repeating in order for a logical slot"

	// stampCommit sets the commit time that logical decoding reports for the session's next commits. Under a replication origin, PostgreSQL would
	// otherwise keep reporting the time of the session's first commit.
	stampCommit = "SELECT pg_catalog.pg_replication_origin_xact_setup('0/0', pg_catalog.clock_timestamp()) " +
		"WHERE pg_catalog.pg_replication_origin_session_is_setup()"
	stampEvery = time.Second
)

// feedWatch holds a session's queries that detect a user's logical slot (a feed), and their last result.
type feedWatch struct {
	// A user's logical replication slot must see changes in their original order. exists is the SQL condition that such a slot exists, and
	// the query ask returns it as 1 or 0. The query assume is for a transaction that reorders changes without waiting for the answer: it
	// fails that transaction if a slot exists.
	exists, ask, assume string

	seen    bool // seen is set if the last check found a user's logical slot.
	stamped time.Time
}

// newFeedWatch builds the queries that detect users' logical slots, ignoring mtm's own slot, named own. They read no catalog table, because a
// prepared transaction would keep the lock on it. A physical slot with a catalog_xmin counts too, since it belongs to a standby with logical slots.
func newFeedWatch(own string) feedWatch {
	exists := "EXISTS (SELECT FROM pg_catalog.pg_get_replication_slots() WHERE CASE WHEN datoid IS NULL THEN catalog_xmin IS NOT NULL WHEN " + mtm.UsersSlot +
		" AND slot_name OPERATOR(pg_catalog.<>) ALL (" + mtm.QuoteLiteral(string(textArray([]string{own, own + "_2"}))) + ") " +
		"THEN (pg_catalog.pg_identify_object_as_address('pg_catalog.pg_database'::pg_catalog.regclass, datoid, 0)).object_names[1]" + equalOp +
		"pg_catalog.current_database() END)"
	ask := "SELECT CASE WHEN pg_catalog.pg_current_xact_id() IS NULL THEN 0 WHEN " + exists + " THEN "
	return feedWatch{exists: exists, ask: ask + "1 ELSE 0 END", assume: ask + "pg_catalog.concat('" + feedFoundMessage + "')::pg_catalog.int4 END"}
}

// feeds reports whether a user's logical slot may decode this transaction, in which case its changes must not be reordered or merged. If all of its
// statements go to PostgreSQL in one write and the last check found no slot, feeds saves the round trip of asking. It queues a statement that fails
// if a slot exists now, and returns false.
func (t *applyTxn) feeds() (bool, error) {
	g := t.gather
	switch {
	case g.feed != feedUnknown:
	case t.checked && t.job.Source == nil && !t.feed.seen:
		t.queue(t.statement(t.feed.assume), nil, sentStmt{})
		g.feed = feedAbsent
	default:
		rows, err := t.rowsAgain(t.feed.ask)
		if err != nil {
			return false, err
		}
		if g.feed, t.feed.seen = feedAbsent, !slices.Equal(rows, []string{"0"}); t.feed.seen {
			g.feed = feedPresent
		}
	}
	return g.feed == feedPresent, nil
}

// updateGenerated applies an UPDATE of a table whose columns are all generated. The UPDATE changes nothing, so it runs only for a user's logical slot
// to see, and any matching row will do. It is skipped if the role that writes the table lacks privileges, because the view that it then uses cannot
// assign generated columns. It is also skipped if rows differ by values copied from the origin, and the whole old row was not sent to identify one.
func (t *applyTxn) updateGenerated(c *rowChange, wholeRow bool) error {
	if !c.rel.as.may(toChange) || c.rel.takesValues() && !wholeRow {
		return nil
	}
	if feeds, err := t.feeds(); !feeds {
		return err
	}
	c.set, c.byContent = []byte{'-'}, true
	return t.holdChange(c, nil, nil)
}

// feedAppeared reports whether the error st means that a user's logical slot has been created, which must see changes in their original
// order, while the failed attempt assumed that it could reorder them. If so, the next attempt waits for PostgreSQL to confirm whether a slot
// exists before it reorders any.
func (s *Session) feedAppeared(st *stmtError) bool {
	if s.feed.seen || st.rel != nil || !strings.Contains(st.err.Message, feedFoundMessage) {
		return false
	}
	s.feed.seen = true
	return true
}

// Feeds reports whether the session's database had a user's logical slot at the last check.
func (s *Session) Feeds() bool { return s.feed.seen }

// StampCommits sets the commit time that logical decoding reports for the session's next commits to now. Under a replication origin, PostgreSQL would
// otherwise keep reporting an old time. It does so on each call if a user's logical slot exists, and otherwise once per stampEvery. It never waits
// for a lock, whose holder could be a prepared transaction that the caller is about to commit, and fails only if the connection does.
func (s *Session) StampCommits(ctx context.Context) error {
	if !s.feed.seen && time.Since(s.feed.stamped) < stampEvery {
		return nil
	}
	sql, looks := "SET LOCAL lock_timeout = 1; "+stampCommit, time.Since(s.feed.stamped) >= stampEvery
	if looks {
		sql, s.feed.stamped = sql+"; SELECT 1 WHERE "+s.feed.exists, time.Now()
	}
	results, err := s.Conn.Exec(ctx, sql).ReadAll()
	switch {
	case err == nil && looks:
		s.feed.seen = len(results[len(results)-1].Rows) > 0
	case err != nil && (s.Conn.IsClosed() || postgres.SQLState(err) == ""):
		return &BrokenError{err}
	}
	return nil
}
