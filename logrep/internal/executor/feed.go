package executor

import (
	"context"
	"slices"
	"strings"
	"time"

	"mtm"
	"mtm/logrep/internal/postgres"
)

// A user's logical slot, a feed, shows what this node has written, not what the origin did. So a transaction asks whether there is one
// before it first merges, reorders or disguises a change. One that does none of that asks nothing.
//
// It takes a transaction ID before it looks. A slot shows from the start of its creation, and PostgreSQL lets it begin only behind
// all transactions that had an ID by then. So a slot that the transaction does not see never decodes it.

// feedState is what one PostgreSQL transaction knows of feeds.
type feedState uint8

const (
	feedUnknown feedState = iota
	feedAbsent
	feedPresent
)

const (
	// metFeed is in the error of a transaction that has wrongly assumed that there is no feed.
	metFeed = "mtm: repeating in order for a logical slot"

	// stampCommit sets the time that decoding gives for the next commits. Under a replication origin, PostgreSQL would keep the session's first.
	stampCommit = "SELECT pg_catalog.pg_replication_origin_xact_setup('0/0', pg_catalog.clock_timestamp()) " +
		"WHERE pg_catalog.pg_replication_origin_session_is_setup()"
	stampEvery = time.Second
)

// feedWatch is what a session knows of feeds.
type feedWatch struct {
	exists, ask, assume string // SQL

	seen    bool // at the last look
	stamped time.Time
}

// newFeedWatch is for a node whose own slot has that name. It names no catalog, whose lock a prepared transaction would keep.
// A physical slot with a catalog_xmin is that of a standby with logical slots.
func newFeedWatch(own string) feedWatch {
	exists := "EXISTS (SELECT FROM pg_catalog.pg_get_replication_slots() WHERE CASE WHEN datoid IS NULL THEN catalog_xmin IS NOT NULL WHEN " + mtm.UsersSlot +
		" AND slot_name OPERATOR(pg_catalog.<>) ALL (" + mtm.QuoteLiteral(string(textArray([]string{own, own + "_2"}))) + ") " +
		"THEN (pg_catalog.pg_identify_object_as_address('pg_catalog.pg_database'::pg_catalog.regclass, datoid, 0)).object_names[1]" + equalOp +
		"pg_catalog.current_database() END)"
	ask := "SELECT CASE WHEN pg_catalog.pg_current_xact_id() IS NULL THEN 0 WHEN " + exists + " THEN "
	return feedWatch{exists: exists, ask: ask + "1 ELSE 0 END", assume: ask + "pg_catalog.concat('" + metFeed + "')::pg_catalog.int4 END"}
}

// feeds reports whether a feed may decode the transaction. A payload that goes out in one write does not wait for the answer,
// if that was no the last time: it fails if it is yes now.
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

// updateGenerated is the UPDATE of a table whose columns are all generated. It changes nothing, so only a feed needs it, and any like row will do.
// A view cannot set such a column, and rows that take the origin's values are told apart only by the whole old row.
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

// feedAppeared reports whether st is that failure, and has the next try ask.
func (s *Session) feedAppeared(st *stmtError) bool {
	if s.feed.seen || st.rel != nil || !strings.Contains(st.err.Message, metFeed) {
		return false
	}
	s.feed.seen = true
	return true
}

// Feeds reports whether the session's database had a user's slot when it last looked.
func (s *Session) Feeds() bool { return s.feed.seen }

// StampCommits gives the commits that follow the present time: at each call if there is a feed, else once in stampEvery.
// It waits for no lock, which one of them may hold, and fails only if the connection does.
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
