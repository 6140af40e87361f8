package plan

import (
	"slices"
	"strconv"
	"strings"

	"mtm"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// A commit must know which relations its transaction has used, for example to see whether it wrote a replicated or a temporary table. pg_locks shows
// that exactly, but reading it copies the locks of all sessions. The gateway therefore lists the relations that the transaction's statements may use,
// directly or through functions, views and triggers, and the session's statistics counters show which of those were used. pg_locks is read only if
// the list may be incomplete: after DDL, or after code that cannot be analyzed.

// maxSnapshots is the most versions of the cached catalog that are kept for one transaction, to predict which relations it may have used. If
// concurrent DDL changes the catalog more often, the commit finds those relations in pg_locks instead.
const maxSnapshots = 8

// ran records the code that a transaction block has run, from which Reach lists the relations that the block may have used.
type ran struct {
	code  statement.Code
	types []uint32            // the OIDs of the user-defined types of parameters in the transaction's Parse messages
	by    []*catalog.Snapshot // the catalog snapshots whose definitions PostgreSQL may have used
	// queries is true once the transaction has run a query, a write, or any other statement that may run user code, as opposed to only plain DDL.
	queries bool
	// defines is true if the transaction began with DDL that executes no user code, such as DROP or GRANT. Its commit can then assume that no
	// function ran and no sequence was used, unless a query follows, which may use definitions that the cached catalog lacks.
	defines  bool
	fills    bool // a statement has named a table as the target of a write
	executes bool // the block has run a statement that PREPARE has defined
	unlisted bool
}

// addSnapshot records a version of the cached catalog whose functions and triggers the transaction may run. Concurrent DDL can change them while it
// is open, so the commit considers every recorded version when it predicts which relations the transaction has used.
func (r *ran) addSnapshot(known *catalog.Snapshot) {
	switch n := len(r.by); {
	case n > 0 && r.by[n-1] == known:
	case n > 0 && r.by[n-1].Redefined != known.Redefined:
		// A function, type or operator was redefined between the last recorded version of the catalog and this one, perhaps more than once. The
		// transaction may have run a definition that neither has, so its relations cannot be predicted.
		r.unlisted = true
	case n > 1 && r.by[n-1].Index == known.Index && r.by[n-1].Follows():
		// The last recorded version of the catalog has the same definitions as the new one, so replace it. The transaction's first version always
		// stays, because it shows whether DDL has committed since the transaction began.
		r.by[n-1] = known
	case n < maxSnapshots:
		r.by = append(r.by, known)
	default:
		r.unlisted = true
	}
}

// Begins records the gateway's cached catalog at the start of a transaction block, for the commit's prediction of the relations that the block used.
// A backend reloads a changed function only when it takes a lock, so the block may still run the definitions of this moment later on.
func (s *State) Begins() { s.Block.ran.addSnapshot(s.Node.Catalog) }

// noteReach adds the functions and tables that st names to the open transaction's record, from which the commit predicts the relations that it may
// have used. facts are the statement's side effects, some of which make that prediction impossible.
func (s *State) noteReach(st Statement, facts graph.Facts) {
	r := &s.Block.ran
	switch {
	case st.Controls(), st.Kind == statement.Session && st.Body.Commands&statement.Unlisted == 0:
		return
	case st.Kind == statement.DDL && onlyDefines(st.Statement) && !r.queries:
		r.defines, s.temporary.stale = true, true
		return
	case st.Kind != statement.Read && st.Kind != statement.Write && st.Kind != statement.CopyFrom, r.defines, st.Locks != nil,
		unlisted(facts), st.Timing == statement.Prepared && s.hidesPrepared:
		r.unlisted, s.temporary.stale = true, true
	}
	r.queries, r.fills = true, r.fills || len(st.Body.Written) > 0
	s.hidesPrepared = s.hidesPrepared || st.Kind != statement.Session && !st.Has(statement.Lasting) && facts.May(statement.Lingers)
	if r.addSnapshot(s.Node.Catalog); r.unlisted {
		return
	}
	remember(&r.code, st.Body)
	r.executes = r.executes || st.Timing == statement.Prepared
	for _, oid := range st.Types {
		if !slices.Contains(r.types, oid) {
			r.types, r.unlisted = append(r.types, oid), r.unlisted || len(r.types) == maxCalls
		}
	}
}

// Readies counts a statement that is parsed or bound, but not executed at once, in the prediction of which relations the transaction has used. Its
// functions may run anyway: PostgreSQL checks its parameters, and FETCH can run its portal.
func (s *State) Readies(st Statement) { s.noteReach(st, s.Facts(st.Statement)) }

// unlisted reports whether SQL with the given side effects may use relations that the gateway cannot predict, or that PostgreSQL's statistics
// counters do not show, as with LOCK TABLE or a new temporary table. The commit must then read pg_locks.
func unlisted(facts graph.Facts) bool {
	return facts.Runs(statement.Unlisted) || facts.May(statement.MakesTemporary|statement.LocksTable)
}

// MayChange returns the tables in which st may update or delete rows, and that have the property trait, such as a virtual generated column. If listed
// is false, the tables cannot be predicted, and st may change any table.
func (s *State) MayChange(st *statement.Statement, trait graph.Traits) (tables []uint32, listed bool) {
	known := s.Node.Catalog
	if !known.Any(trait) && !s.Block.Defines() {
		return nil, true
	}
	if facts := s.Facts(st); s.Block.Defines() || unlisted(facts) {
		return nil, len(st.Body.Changed) == 0 && !facts.May(statement.Writes) && st.Timing != statement.Prepared
	}
	found := Reach{}
	if found.add(known.Index, &st.Body); st.Timing == statement.Prepared {
		found.add(known.Index, &s.prepared.code)
	}
	return slices.DeleteFunc(found.Relations(graph.Change), func(oid uint32) bool { return known.Traits(oid)&trait == 0 }), true
}

// Defines reports whether the block has run any DDL statement, even one that changed nothing.
func (b *Block) Defines() bool { return b.DDL || b.ran.defines }

// onlyDefines reports whether a DDL statement is known to take no value from a sequence, and to run no code except the operators and casts that
// compare the columns of a key constraint, such as a foreign key.
func onlyDefines(st *statement.Statement) bool {
	clauses := strings.Fields(st.Clauses)
	switch {
	case st.Has(statement.Roles):
		return false
	case slices.Contains(clauses, "keys"), st.Clauses == "casts": // "casts" alone means ALTER TABLE … OWNER TO
		return true
	}
	return st.Clauses == "" && (st.Verb == "create" && st.Timing == statement.Stored || slices.Contains([]string{"comment", "drop", "grant", "revoke"}, st.Verb))
}

// temporary is what is known of a session's temporary objects.
type temporary struct {
	schema  uint32 // the OID of the temporary schema, or 0 if the session is not known to have one
	objects *catalog.Private
	stale   bool // the temporary objects may have changed since they were read
	used    bool // the session has had temporary objects, although DISCARD ALL may have dropped them
}

// discard records a DISCARD ALL, which empties the temporary schema. had is true if the session may have had temporary objects.
func (t *temporary) discard(had bool) {
	*t = temporary{schema: t.schema, stale: t.stale && t.schema == 0, used: t.used || had}
}

// TemporarySchema returns the OID of the session's temporary schema, as input for KnowsTemporary.
var TemporarySchema = Declare("temporary_schema", "SELECT pg_catalog.pg_my_temp_schema()")

// LacksTemporary reports whether the gateway should reload the definitions of the session's temporary objects before the commit. It needs them to
// predict which relations the transaction has used, and they may have changed.
func (s *State) LacksTemporary() bool {
	t, r := &s.temporary, &s.Block.ran
	return t.stale && (t.used || s.Temporary) && !r.unlisted && !r.defines && s.Node.Catalog.Follows()
}

// KnowsTemporary records what is committed in the session's temporary schema. objects is nil if that could not be read.
func (s *State) KnowsTemporary(schema uint32, objects *catalog.Private) {
	if objects != nil {
		s.temporary = temporary{schema: schema, objects: objects, used: true}
	}
}

// Reach describes the effects that a transaction block's code may have had, and the relations and sequences that it may have used.
type Reach struct {
	graph.Facts
	// Traits has the properties of all relations that the transaction may have used, such as being temporary or having a deferrable trigger.
	Traits graph.Traits
	// Listed is true if the gateway could predict, from the transaction's code, all relations and sequences that it may have used; queries must still
	// test the SQL condition Listed. If false, the lists are empty, and the commit must read pg_locks instead.
	Listed bool
	// Defines is true if the transaction has run nothing but DDL that executes no user code. The gateway does not work out which relations such DDL
	// locks, so a commit that needs to know them must read pg_locks.
	Defines bool

	ran    ran
	schema uint32
	parts  []*graph.Reach
	latest *catalog.Index
}

// Reach predicts the open transaction's side effects, and the relations and sequences that it may have used, so that its commit need not read
// pg_locks. A transaction without client statements is one that the gateway runs for itself; its SQL is not recorded, so its relations count as
// unknown.
func (s *State) Reach() *Reach {
	b := &s.Block
	b.ran.addSnapshot(s.Node.Catalog)
	b.ran.unlisted = b.ran.unlisted || !b.ran.defines && (b.DDL || !b.ran.queries)
	found := s.reachOf(b.ran)
	if found.Facts = found.And(graph.Facts{Direct: b.Effects, Fired: b.fired}); !found.Listed && !b.ran.unlisted {
		b.ran.unlisted, s.temporary.stale = true, true
	}
	return found
}

func (s *State) reachOf(r ran) *Reach {
	found := &Reach{Defines: r.defines, ran: r, latest: s.Node.Catalog.Index}
	if r.defines {
		r.by = nil
	}
	if r.unlisted || slices.ContainsFunc(r.by, func(known *catalog.Snapshot) bool { return !known.Follows() }) {
		return found
	}
	var objects *catalog.Private
	if t := &s.temporary; !t.stale {
		// Use the definitions of the session's temporary objects only if they are current. Otherwise found.schema stays 0, which makes the commit's
		// queries read pg_locks if the session has a temporary schema, instead of trusting the relations that are predicted here (see Listed).
		objects, found.schema = t.objects, t.schema
	}
	for _, known := range r.by {
		index := objects.Over(known.Index)
		if found.add(index, &r.code); r.executes {
			found.add(index, &s.prepared.code)
		}
		for _, oid := range r.types {
			found.note(index.Reach(graph.Node{Kind: graph.Type, OID: oid}), false)
		}
	}
	if found.Listed = !unlisted(found.Facts); !found.Listed {
		found.parts = nil
	}
	return found
}

func (r *Reach) add(index *catalog.Index, code *statement.Code) {
	r.Facts = r.And(graph.Facts{Direct: code.Effects, Commands: code.Commands})
	graph.Roots(code, func(n graph.Node, likely bool) { r.note(index.Reach(n), likely) })
	graph.Sources(code, func(n graph.Node) { r.note(index.Reach(n), false) })
}

func (r *Reach) note(part *graph.Reach, likely bool) {
	if r.Facts, r.Traits = r.And(part.As(likely)), r.Traits|part.Traits; len(part.Relations)+len(part.Sequences) > 0 {
		r.parts = append(r.parts, part)
	}
}

// Relations returns the sorted OIDs of the permanent relations that the block may have accessed in the given way.
func (r *Reach) Relations(how graph.Kind) []uint32 {
	return r.list(func(part *graph.Reach) []uint32 { return part.Relations[how] })
}

// Sequences returns the sorted OIDs of the sequences from which the block may have taken values.
func (r *Reach) Sequences() []uint32 {
	return r.list(func(part *graph.Reach) []uint32 { return part.Sequences })
}

// Cached reports whether the sequence has CACHE above 1, so that a session takes several values at once.
func (r *Reach) Cached(sequence uint32) bool { return r.latest.Traits(sequence)&graph.Cached != 0 }

func (r *Reach) list(of func(*graph.Reach) []uint32) (oids []uint32) {
	for _, part := range r.parts {
		oids = append(oids, of(part)...)
	}
	slices.Sort(oids)
	return slices.Compact(oids)
}

// Counted reports whether PostgreSQL's statistics counters cover all that the block did, that is, its code cannot have turned track_counts off.
func (r *Reach) Counted() bool { return !r.Runs(statement.SetsUnnamed) }

// MayHave reports whether the transaction may have had any of the given side effects, such as taking an advisory lock. trait is the flag of functions
// and tables that cause those effects. If the relations that the transaction used are unknown, any such object in the database counts.
func (r *Reach) MayHave(effects statement.Effects, trait graph.Traits) bool {
	return r.All()&effects != 0 || !r.Listed && r.latest.Any(trait)
}

// Outgrown reports whether concurrent DDL lets the transaction use more sequences than r lists. r is the complete prediction (Listed) from which the
// commit chose the sequences and tables to check, so that check may have missed one. If tables is true, additional tables count too.
func (s *State) Outgrown(r *Reach, tables bool) bool {
	again := r.ran
	again.by = append(slices.Clone(again.by), s.Node.Catalog)
	later := s.reachOf(again)
	grown := !later.Listed || len(later.Sequences()) > len(r.Sequences())
	for _, how := range []graph.Kind{graph.Write, graph.Scan, graph.Query} {
		grown = grown || tables && len(later.Relations(how)) > len(r.Relations(how))
	}
	return grown
}

// ErrRedefined aborts a transaction that concurrent DDL may have let use a sequence or table which its commit did not check for use. If that is
// noticed only after the transaction's last query, the check cannot be repeated.
var ErrRedefined = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "could not serialize access because a table or function of this transaction was altered concurrently",
	Hint: "The transaction might succeed if retried.",
}

// Unsettled reports whether DDL, such as a new trigger, may have committed while the transaction ran, and so led it to tables that the cached catalog
// does not predict. If so, the commit's later queries read pg_locks instead of trusting the prediction.
func (s *State) Unsettled() bool {
	r := &s.Block.ran
	if r.unlisted || !slices.ContainsFunc(r.by, func(known *catalog.Snapshot) bool { return known.Follows() && !known.Settled() }) {
		return false
	}
	r.unlisted = true
	return true
}

// Listed is the SQL condition under which a query may trust the gateway's prediction of the relations that a transaction used, instead of reading
// pg_locks: track_counts is on, and the session's temporary schema is the expected one. $1 comes from Reach.Condition. Queries that use Listed put
// each parameter in a subquery, so that PostgreSQL keeps one plan for all values.
const Listed = "(SELECT pg_catalog.current_setting('track_counts') = 'on' AND pg_catalog.pg_my_temp_schema() = $1::pg_catalog.oid)"

// Condition returns the parameter $1 of the SQL condition Listed, by which a commit's query either trusts the gateway's prediction of the
// transaction's relations, or searches pg_locks. The value is the OID of the temporary schema that the prediction covers, which must still be the
// session's. If the prediction is incomplete, or holds is false, the value forces the search of pg_locks.
func (r *Reach) Condition(holds bool) string {
	if !r.Listed || !holds {
		return "1" // no schema has this OID
	}
	return strconv.FormatUint(uint64(r.schema), 10)
}

// Among returns a FROM item with one row, named r, for each OID in the array parameter $n.
func Among(n int) string {
	return "pg_catalog.unnest((SELECT $" + strconv.Itoa(n) + "::pg_catalog.oid[])) r"
}

// The SQL conditions that the session has changed or scanned rows of table r. The counts may include the session's transactions of the
// last second, and what it has rolled back. They lack what parallel workers have read.
const (
	Changed = "(pg_catalog.pg_stat_get_xact_tuples_inserted(r) <> 0 OR pg_catalog.pg_stat_get_xact_tuples_updated(r) <> 0 " +
		"OR pg_catalog.pg_stat_get_xact_tuples_deleted(r) <> 0)"
	Scanned = "(pg_catalog.pg_stat_get_xact_blocks_fetched(r) <> 0 OR pg_catalog.pg_stat_get_xact_numscans(r) <> 0 " +
		"OR EXISTS (SELECT FROM pg_catalog.pg_index WHERE indrelid = r AND pg_catalog.pg_stat_get_xact_numscans(indexrelid) <> 0 OFFSET 0))"
)

// OIDs formats oids as a PostgreSQL array literal.
func OIDs(oids []uint32) string {
	text := append(make([]byte, 0, 2+8*len(oids)), '{')
	for i, oid := range oids {
		if i > 0 {
			text = append(text, ',')
		}
		text = strconv.AppendUint(text, uint64(oid), 10)
	}
	return string(append(text, '}'))
}
