package plan

import (
	"fmt"
	"strconv"

	"mtm/sql/statement"
)

// Drawn returns an SQL FROM item whose column d has what the other nodes must learn of the transaction's use of sequences (the result of mtm.drawn).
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

// Draws returns three parameters for the query that asks PostgreSQL which sequences the transaction has used (see Drawn). The first is false if the
// transaction may have called setval(), whose sequence cannot be predicted. The second lists the sequences that it may have used, and whose use would
// show in the statistics, because nextval() fetches the sequence's page. The third lists those for which that is not sure, as with CACHE above 1,
// where values come from the session's memory.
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

// DrawsNothing reports whether the open transaction is known to have used no sequence, so that its commit can skip the query for the sequence values
// that the other nodes must learn of.
func (s *State) DrawsNothing(r *Reach) bool {
	return r.Listed && !s.temporary.stale && !s.setsSequence() && len(r.Sequences()) == 0
}

func (s *State) setsSequence() bool { return s.Block.Commands&statement.SetsSequence != 0 }

var noteSetval = Declare("note_setval", "SELECT FROM pg_catalog.set_config('mtm.sets', $1::pg_catalog.text, true) v WHERE v IS NULL")

var noteSnapshot = Declare("note_snapshot", Qualify(`SELECT FROM pg_catalog.set_config('mtm.old_snapshot', `+
	`(pg_catalog.current_setting('transaction_isolation') <> 'read committed')::pg_catalog.text, true) v WHERE v IS NULL`))

// Overtaken reports whether DDL has been committed since the block's first statement, so that its snapshot may lack an object.
func (s *State) Overtaken() bool { return s.Block.firstCatalog.Outdated() }

// NoteSequences appends SQL statements that pass two hints to mtm.drawn(), which reports a transaction's use of sequences to the other nodes. One
// hint makes it check for a sequence that is newer than the transaction's snapshot, and the other for a setval(). Each is added only if it applies.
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

// MayHaveDrawn reports whether the open transaction's statements, functions or defaults may have used a sequence, which the other nodes may have to
// learn of. That needs no transaction ID, so a transaction without one may still have something to replicate.
func (s *State) MayHaveDrawn() bool {
	r := s.Reach()
	return s.Block.Effects&statement.Draws != 0 || s.setsSequence() || len(r.Sequences()) > 0 || !r.Listed && (r.ran.fills || r.All()&statement.Writes != 0)
}
