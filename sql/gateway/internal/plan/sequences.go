package plan

import (
	"fmt"
	"strconv"

	"mtm/sql/statement"
)

// Drawn is a FROM item for the result of mtm.drawn, as d. It has no row if the session has read the page of no listed sequence, and so
// has drawn from none. $1 is that of Listed, and State.Draws gives the three parameters from n on.
//
// mtm.drawn finds the sequences in the setting mtm.drawn_from, which is empty if they are not listed. A schema that is not upgraded yet ignores it.
// The item has no join, which a session could have disabled: PostgreSQL would then compile the step.
func Drawn(n int, standing, mayLock string) string {
	used := fmt.Sprintf(`SELECT CASE WHEN %s AND (SELECT $%d::pg_catalog.bool) THEN (ARRAY(SELECT r FROM %s `+
		`WHERE pg_catalog.pg_stat_get_xact_blocks_fetched(r) <> 0) || (SELECT $%d::pg_catalog.oid[]))::pg_catalog.text ELSE '' END`, Listed, n, Among(n+1), n+2)
	return Qualify(fmt.Sprintf(`(SELECT mtm.drawn(CASE WHEN pg_catalog.set_config('mtm.drawn_from', used, true) IS NOT NULL THEN %s END, %s) `+
		`FROM (%s OFFSET 0) s (used) WHERE used <> '{}' OFFSET 0) m (d)`, standing, mayLock, used))
}

// Draws gives the parameters of Drawn: whether the lists will do, the sequences that show a draw by a read of their page, and those that need not.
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

// DrawsNothing reports whether the block is known not to have used a sequence, without asking.
func (s *State) DrawsNothing(r *Reach) bool {
	return r.Listed && !s.temporary.stale && !s.setsSequence() && len(r.Sequences()) == 0
}

func (s *State) setsSequence() bool { return s.Block.Commands&statement.SetsSequence != 0 }

var noteSetval = Declare("note_setval", "SELECT FROM pg_catalog.set_config('mtm.sets', $1::pg_catalog.text, true) v WHERE v IS NULL")

var noteSnapshot = Declare("note_snapshot", Qualify(`SELECT FROM pg_catalog.set_config('mtm.old_snapshot', `+
	`(pg_catalog.current_setting('transaction_isolation') <> 'read committed')::pg_catalog.text, true) v WHERE v IS NULL`))

// Overtaken reports whether DDL has been committed since the block's first statement, so that its snapshot may lack an object.
func (s *State) Overtaken() bool { return s.Block.judgedBy.Outdated() }

// NoteSequences appends steps that tell mtm.drawn if the block's snapshot may lack a sequence, and if its code may have called setval().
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

// MayHaveDrawn reports whether the block's code may have used a sequence, which need not give it a transaction ID.
func (s *State) MayHaveDrawn() bool {
	r := s.Reach()
	return s.Block.Effects&statement.Draws != 0 || s.setsSequence() || len(r.Sequences()) > 0 || !r.Listed && (r.ran.fills || r.All()&statement.Writes != 0)
}
