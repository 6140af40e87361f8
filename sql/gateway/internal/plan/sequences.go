package plan

import (
	"fmt"
	"strconv"

	"mtm/sql/statement"
)

// Drawn returns an SQL FROM item whose column d says how far the transaction has advanced sequences, so that the other nodes can follow (mtm.drawn).
// The item has no row if the session's statistics show that it has read none of the sequences that its statements may use. $1 says whether the
// gateway could predict those sequences (Reach.Condition), and the three parameters from $n on describe them (State.Draws).
//
// The sequences to examine are passed in the setting mtm.drawn_from, which is empty if they could not be predicted. A schema that is not upgraded yet
// ignores the setting. The item avoids joins, because PostgreSQL would JIT-compile the query if the session had disabled the join method.
func Drawn(n int, standing, mayLock string) string {
	used := fmt.Sprintf(`SELECT CASE WHEN %s AND (SELECT $%d::pg_catalog.bool) THEN (ARRAY(SELECT r FROM %s `+
		`WHERE pg_catalog.pg_stat_get_xact_blocks_fetched(r) <> 0) || (SELECT $%d::pg_catalog.oid[]))::pg_catalog.text ELSE '' END`, Listed, n, Among(n+1), n+2)
	return Qualify(fmt.Sprintf(`(SELECT mtm.drawn(CASE WHEN pg_catalog.set_config('mtm.drawn_from', used, true) IS NOT NULL THEN %s END, %s) `+
		`FROM (%s OFFSET 0) s (used) WHERE used <> '{}' OFFSET 0) m (d)`, standing, mayLock, used))
}

// Draws returns three parameters for the query that finds the sequences whose positions the other nodes must learn (see Drawn). The first is false
// after a possible setval(), whose sequence cannot be predicted. The second lists candidates that are examined only if the statistics show a page
// fetch. The third lists those that are always examined, as with CACHE above 1, where values come from the session's memory.
func (s *State) Draws(r *Reach) []string {
	var counted, silent []uint32
	for _, oid := range r.Sequences() {
		if r.Counted() && !r.Cached(oid) {
			counted = append(counted, oid)
		} else {
			silent = append(silent, oid)
		}
	}
	return []string{strconv.FormatBool(!s.setsSequence()), OIDs(counted), OIDs(silent)}
}

// DrawsNothing reports whether the transaction's code shows that it used no sequence. Its commit can then skip reporting sequence positions, which
// keep values from going back when another node writes next.
func (s *State) DrawsNothing(r *Reach) bool {
	return r.Listed && !s.temporary.stale && !s.setsSequence() && len(r.Sequences()) == 0
}

func (s *State) setsSequence() bool { return s.Block.Commands&statement.SetsSequence != 0 }

var noteSetval = Declare("note_setval", "SELECT FROM pg_catalog.set_config('mtm.sets', $1::pg_catalog.text, true) v WHERE v IS NULL")

var noteSnapshot = Declare("note_snapshot", Qualify(`SELECT FROM pg_catalog.set_config('mtm.old_snapshot', `+
	`(pg_catalog.current_setting('transaction_isolation') <> 'read committed')::pg_catalog.text, true) v WHERE v IS NULL`))

// Overtaken reports whether DDL may have committed since the block's first statement. The block's MVCC snapshot may then lack a sequence or index
// that it used, which the commit's catalog queries must allow for.
func (s *State) Overtaken() bool { return s.Block.firstCatalog.Outdated() }

// NoteSequences appends the hints, if any, for mtm.drawn(), which reports sequence positions to the other nodes. One makes it fail the commit if a
// used sequence is too new for the transaction's snapshot. The other tells it of a setval(), which may leave no trace.
func (s *State) NoteSequences(steps []Step) []Step {
	if s.Overtaken() {
		steps = append(steps, noteSnapshot)
	}
	switch b := &s.Block; {
	case s.setsSequence():
		return append(steps, noteSetval.With("named"))
	case (b.Effects|b.fired)&statement.Obscure != 0:
		return append(steps, noteSetval.With("maybe"))
	}
	return steps
}

// MayHaveDrawn reports whether the transaction's statements, functions or defaults may have advanced a sequence, whose position the other nodes may
// have to follow. That needs no transaction ID, so even a transaction without one may have something to replicate.
func (s *State) MayHaveDrawn() bool {
	r := s.Reach()
	return s.Block.Effects&statement.Draws != 0 || s.setsSequence() || len(r.Sequences()) > 0 || !r.Listed && (r.ran.fills || r.All()&statement.Writes != 0)
}
