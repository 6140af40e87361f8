package executor

import (
	"errors"
	"slices"

	"mtm/internal/mtm"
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
)

var errFeedFound = errors.New("a logical slot was created while the rows were applied")

// feedWatch holds a session's queries that detect a user's logical slot (a feed), and their last result.
type feedWatch struct {
	// exists is the SQL condition that a user has a logical slot, which forbids reordering changes. The query ask returns it as 1 or 0. The query
	// assume saves that round trip: it raises an error if there is such a slot, and the transaction is then retried in order.
	exists, ask, assume string

	seen bool // seen is set if the last check found a user's logical slot, so that the session asks before it reorders changes.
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

// updateGenerated applies an UPDATE of a table whose columns are all generated. It changes nothing, and runs only for a user's logical slot to see.
// It is skipped if the role that writes the table lacks privileges, and so writes through a view, which cannot assign such columns. It is also
// skipped if generated values depend on settings, so that rows may differ, and the whole old row was not sent.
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

// feedAppeared reports whether st is the error that the worker provokes if a user's logical slot exists although it has reordered changes into
// batches. Such a slot must see the original order, so the retry asks PostgreSQL about slots before it reorders.
func (s *Session) feedAppeared(st *stmtError) bool {
	if s.feed.seen || !errors.Is(st, errFeedFound) {
		return false
	}
	s.feed.seen = true
	return true
}

// Feeds reports whether the database had a user's logical slot at the last check, in which case changes are not merged or reordered.
func (s *Session) Feeds() bool { return s.feed.seen }
