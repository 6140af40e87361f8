package plan

import (
	"fmt"
	"slices"
	"strconv"

	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// Drawn returns an SQL expression that says how far the transaction has advanced sequences, so that the other nodes can follow. It is NULL if there
// is nothing to tell. $1 says whether the gateway could predict the sequences (Reach.Condition), and the six parameters from $n on describe them
// (State.Draws). If it could, mtm.drawn_among normally answers; mtm.drawn reads pg_locks.
func Drawn(n int, standing, mayLock string) string {
	return Qualify(fmt.Sprintf(`(COALESCE(CASE WHEN %s AND $%d::pg_catalog.bool THEN mtm.drawn_among($%d::pg_catalog.oid[], $%d::pg_catalog.oid[], `+
		`CASE WHEN $%d::pg_catalog.bool THEN mtm.session_schemas() ELSE '{}' END, $%d::pg_catalog.name[], $%d::pg_catalog.bool, %s) END, `+
		`ARRAY[mtm.drawn(%[8]s, %s)]))[1]`, listed, n, n+1, n+2, n+3, n+4, n+5, standing, mayLock))
}

// Draws returns the parameters that describe, for Drawn, the sequences from which the transaction may have taken values. They are:
//   - false after a possible setval(), whose sequence cannot be predicted;
//   - the candidates that are examined only if the statistics show a page fetch;
//   - those that are always examined, as with CACHE above 1, where values come from the session's memory;
//   - whether there are further candidates on the session's search_path, and their names;
//   - whether the cached catalog shows that none is graph.Irregular.
func (s *State) Draws(r *Reach) []string {
	var counted, silent []uint32
	all := r.draws()
	for _, oid := range all.OIDs {
		if r.Counted() && !r.Cached(oid) {
			counted = append(counted, oid)
		} else {
			silent = append(silent, oid)
		}
	}
	regular := len(silent) == 0 && !s.Overtaken() && r.Traits&graph.Irregular == 0
	return []string{
		strconv.FormatBool(!s.setsSequence()), OIDs(counted), OIDs(silent), strconv.FormatBool(len(all.Names) > 0), Array(all.Names), strconv.FormatBool(regular),
	}
}

// OnlyDraws reports whether the transaction's code is known, and sets no sequence.
func (s *State) OnlyDraws(r *Reach) bool { return r.Listed && !s.setsSequence() }

// DrawsNothing reports whether the transaction's code shows that it used no sequence. Its commit can then skip reporting sequence positions, which
// keep values from going back when another node writes next.
func (s *State) DrawsNothing(r *Reach) bool {
	return s.OnlyDraws(r) && !s.temporary.stale && !r.mayDraw()
}

func (r *Reach) mayDraw() bool {
	return slices.ContainsFunc(r.parts, func(p part) bool { return len(p.Sequences) > 0 && p.use != updates })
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
func (s *State) MayHaveDrawn() bool { return s.mayHaveDrawn(s.Reach()) }

func (s *State) mayHaveDrawn(r *Reach) bool {
	return s.Block.Effects&statement.Draws != 0 || s.setsSequence() || r.mayDraw() || !r.Listed && !r.noDraws && (r.ran.fills || r.All()&statement.Writes != 0)
}
