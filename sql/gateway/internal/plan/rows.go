package plan

import (
	"slices"

	"mtm/coordinator/turns"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// Large objects and the values of shared sequences have no keys. Marks name them by their catalogs.
const largeObjects, sharedSequences = "pg_largeobject", "pg_sequence"

// Rows says where statements that may collide can need what another transaction has.
type Rows struct {
	Tables   []uint32 // in which they may change or lock rows, sorted
	Unlisted bool     // they may do so in any table
	Keyless  []string // the names of what else they may use
	Inserts  bool     // they may insert a value of a unique key that is not fresh
	Locks    bool     // they may run a locking clause

	known *catalog.Snapshot
}

// RowsOf predicts the Rows of stmts from the cached catalog.
func (s *State) RowsOf(stmts ...Statement) Rows {
	known, found := s.Node.Catalog, Reach{}
	r := Rows{known: known, Unlisted: !known.Follows() || s.Block.DDL || s.private.stored.any}
	for _, st := range stmts {
		facts, risk := s.Facts(st.Statement), s.riskOf(st)
		if found.add(known.Index, &st.Body); st.Timing == statement.Prepared {
			found.add(known.Index, &s.prepared.code)
			r.Unlisted = r.Unlisted || s.hidesPrepared
		}
		if st.Has(statement.Lasting) { // FETCH and MOVE run the query of an earlier statement
			found.add(known.Index, &s.Block.ran.code)
			r.Unlisted, r.Locks = r.Unlisted || s.Block.ran.unlisted || unlisted(found.Facts), true
		}
		r.Unlisted = r.Unlisted || st.Statement != LargeCall.Statement && (st.Kind == statement.Unknown || unlisted(facts))
		r.Inserts, r.Locks = r.Inserts || risk&graph.Inserts != 0, r.Locks || risk&graph.Locks != 0 || st.hasClause()
		if (st.changesLarge || facts.All()&statement.WritesLarge != 0) && !slices.Contains(r.Keyless, largeObjects) {
			r.Keyless = append(r.Keyless, largeObjects)
		}
		if s.drawsShared(st) && !slices.Contains(r.Keyless, sharedSequences) {
			r.Keyless = append(r.Keyless, sharedSequences)
		}
	}
	r.Inserts = r.Inserts || r.Unlisted
	r.Tables = found.list(func(part *graph.Reach) []uint32 {
		if r.Locks {
			return slices.Concat(part.Relations[graph.Write], part.Relations[graph.Scan], part.Relations[graph.Query])
		}
		return slices.Concat(part.Relations[graph.Write], part.Relations[graph.Scan]) // a foreign key's check scans the parent
	})
	return r
}

// hasClause reports whether the text of st has a locking clause that runs now. That makes it no Read, unless it is only explained.
func (st Statement) hasClause() bool {
	return st.Kind != statement.Read && st.Query != nil && st.Query.Stored == "" && st.Query.Clauses.Weakest != 0
}

// Reaches reports whether r may include rows of a table with that name.
func (r Rows) Reaches(table string) bool {
	if table == largeObjects || table == sharedSequences {
		return slices.Contains(r.Keyless, table)
	}
	return r.Unlisted || slices.ContainsFunc(r.known.From(graph.Node{Kind: graph.Use, Name: statement.CodeName(table)}), func(n graph.Node) bool {
		_, found := slices.BinarySearch(r.Tables, n.OID)
		return found
	})
}

// Contested reports whether State.Turn may make the statement ask for the keys of its rows, even without a locking clause in its text.
func (p *Plan) Contested() bool {
	v := p.State.Turn
	return v.Marked != 0 || v.Standing != turns.None && v.Standing != turns.Alone && p.Facts().All()&statement.LocksRows != 0
}

// Checkable reports whether the statement can be undone and repeated if it turns out to have another transaction's row.
func (p *Plan) Checkable() bool {
	return (p.Kind == statement.Write || p.Kind == statement.Read && !p.Has(statement.BlockOnly)) && !p.State.MayCommit(p.Statement) && p.Repeats()
}

// Exposure is what a transaction that has asked for the turn may have touched, and what it is doing.
type Exposure struct {
	All     Rows
	Running *Rows // of the current request; nil if that cannot collide
	Waits   bool  // its statement is between two runs of a Trial
	Commits bool
}
