package plan

import (
	"fmt"
	"slices"
	"strconv"

	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// Drawn returns an SQL FROM item whose column d says how far the transaction has advanced sequences, so that the other nodes can follow. It has no
// row if there is nothing to tell. $1 says whether the gateway could predict the sequences (Reach.Condition), and the four parameters from $n on
// describe them (State.Draws). If it could, mtm.drawn_among normally answers; mtm.drawn reads pg_locks.
func Drawn(n int, standing, mayLock string) string {
	// current_schemas() would create the session's temporary schema if pg_temp leads the path.
	schemas := fmt.Sprintf(`CASE WHEN pg_catalog.cardinality($%d::pg_catalog.name[]) = 0 THEN '{}' WHEN pg_catalog.pg_my_temp_schema() <> 0 `+
		`OR pg_catalog.strpos(pg_catalog.lower(pg_catalog.current_setting('search_path') COLLATE pg_catalog."C"), 'pg_temp') = 0 THEN pg_catalog.current_schemas(false) END`, n+3)
	return Qualify(fmt.Sprintf(`(SELECT d FROM (SELECT COALESCE(CASE WHEN %s AND $%d::pg_catalog.bool `+
		`THEN mtm.drawn_among($%d::pg_catalog.oid[], $%d::pg_catalog.oid[], %s, $%d::pg_catalog.name[], %s) END, mtm.drawn(%[7]s, %s)) OFFSET 0) c (d) WHERE d <> '') m`,
		listed, n, n+1, n+2, schemas, n+3, standing, mayLock))
}

// Draws returns four parameters for the query that finds the sequences whose positions the other nodes must learn (see Drawn). The first is false
// after a possible setval(), whose sequence cannot be predicted. The second lists candidates that are examined only if the statistics show a page
// fetch. The third lists those that are always examined, as with CACHE above 1, where values come from the session's memory. The fourth has the
// names of further candidates, on the session's search_path. DDL since the transaction began may have changed what is on that path.
func (s *State) Draws(r *Reach) []string {
	var counted, silent []uint32
	r.onPath = !s.Overtaken()
	all := r.draws(r.onPath)
	for _, oid := range all.OIDs {
		if r.Counted() && !r.Cached(oid) {
			counted = append(counted, oid)
		} else {
			silent = append(silent, oid)
		}
	}
	return []string{strconv.FormatBool(!s.setsSequence()), OIDs(counted), OIDs(silent), Array(all.Names)}
}

// DrawsNothing reports whether the transaction's code shows that it used no sequence. Its commit can then skip reporting sequence positions, which
// keep values from going back when another node writes next.
func (s *State) DrawsNothing(r *Reach) bool {
	return r.Listed && !s.temporary.stale && !s.setsSequence() && !r.mayDraw()
}

func (r *Reach) mayDraw() bool {
	return slices.ContainsFunc(r.parts, func(part *graph.Reach) bool { return len(part.Sequences) > 0 })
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
	return s.Block.Effects&statement.Draws != 0 || s.setsSequence() || r.mayDraw() || !r.Listed && (r.ran.fills || r.All()&statement.Writes != 0)
}
