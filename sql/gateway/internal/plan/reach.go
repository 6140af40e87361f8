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

// A commit must know which relations its transaction has used. pg_locks tells that exactly, but copies the locks of all sessions. So the
// gateway lists the relations that the block's code reaches, and PostgreSQL's counts for the session tell which of those were used.
// pg_locks is read only if that list may lack one: after DDL, or code that cannot be read.

// maxSnapshots bounds how often the catalog may change during a block that is still listed.
const maxSnapshots = 8

// ran is the code that a block has run.
type ran struct {
	code     statement.Code
	types    []uint32            // of its parameters
	by       []*catalog.Snapshot // PostgreSQL may have used the definitions of each
	queries  bool                // it has run anything but what follows
	defines  bool                // it has run DDL that runs no code
	fills    bool                // it has named a table to write
	executes bool                // it has run a statement that PREPARE has defined
	unlisted bool
}

// judge notes that PostgreSQL may use what known describes from now on.
func (r *ran) judge(known *catalog.Snapshot) {
	switch n := len(r.by); {
	case n > 0 && r.by[n-1] == known:
	case n > 0 && r.by[n-1].Redefined != known.Redefined: // it may have run a version that neither describes
		r.unlisted = true
	case n > 1 && r.by[n-1].Index == known.Index && r.by[n-1].Follows(): // the first stays: it tells whether the catalog has changed since
		r.by[n-1] = known
	case n < maxSnapshots:
		r.by = append(r.by, known)
	default:
		r.unlisted = true
	}
}

// Begins records that a block has begun. A session reloads a changed function only when it takes a lock, so it may still run the one of now.
func (s *State) Begins() { s.Block.ran.judge(s.Node.Catalog) }

// noteReach records what st, which has those facts, may use.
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
	if r.judge(s.Node.Catalog); r.unlisted {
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

// Readies records a statement that is parsed or bound, and is not executed at once. PostgreSQL checks its parameters, and FETCH can run its portal.
func (s *State) Readies(st Statement) { s.noteReach(st, s.Facts(st.Statement)) }

// unlisted reports whether code with those facts may do to relations what the lists and counts do not show.
func unlisted(facts graph.Facts) bool {
	return facts.Runs(statement.Unlisted) || facts.May(statement.MakesTemporary|statement.LocksTable)
}

// MayChange gives the tables with a trait in which st may update or delete rows. If listed is false, it may be any table.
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

// Defines reports whether the block has run DDL, if only such as has changed nothing.
func (b *Block) Defines() bool { return b.DDL || b.ran.defines }

// onlyDefines reports whether a DDL statement is known to draw from no sequence, and to run no code but that of operators for keys.
func onlyDefines(st *statement.Statement) bool {
	clauses := strings.Fields(st.Clauses)
	switch {
	case st.Has(statement.Roles):
		return false
	case slices.Contains(clauses, "keys"), st.Clauses == "casts": // the latter is ALTER TABLE … OWNER TO
		return true
	}
	return st.Clauses == "" && (st.Verb == "create" && st.Timing == statement.Stored || slices.Contains([]string{"comment", "drop", "grant", "revoke"}, st.Verb))
}

// temporary is what is known of a session's temporary objects.
type temporary struct {
	schema  uint32 // its OID; 0: the session is not known to have one
	objects *catalog.Private
	stale   bool // they may have changed since they were read
	used    bool // the session has had some, although DISCARD ALL may have dropped them
}

// discard follows DISCARD ALL, which leaves the schema empty. had: the session may have had objects.
func (t *temporary) discard(had bool) {
	*t = temporary{schema: t.schema, stale: t.stale && t.schema == 0, used: t.used || had}
}

// TemporarySchema answers with the OID for KnowsTemporary.
var TemporarySchema = Declare("temporary_schema", "SELECT pg_catalog.pg_my_temp_schema()")

// LacksTemporary reports whether the session's temporary objects should be read before the block commits.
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

// Reach is what the code of a block may have used.
type Reach struct {
	graph.Facts
	Traits graph.Traits // of those relations
	// Listed says that the lists lack nothing, provided that the SQL condition Listed holds. If false, they are empty.
	Listed bool
	// Defines says that the block has run DDL which runs no code, and nothing else. The lists lack what that DDL has locked.
	Defines bool

	ran    ran
	schema uint32
	parts  []*graph.Reach
	latest *catalog.Index
}

// Reach is that of the open block. One that has run no statement of the client is a Job's, whose code is not known.
func (s *State) Reach() *Reach {
	b := &s.Block
	b.ran.judge(s.Node.Catalog)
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
	if t := &s.temporary; !t.stale { // else the SQL condition holds only in a session without a temporary schema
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

// Relations are the permanent relations that it reaches in that way, sorted.
func (r *Reach) Relations(how graph.Kind) []uint32 {
	return r.list(func(part *graph.Reach) []uint32 { return part.Relations[how] })
}

// Sequences are those from which it may have drawn, sorted.
func (r *Reach) Sequences() []uint32 {
	return r.list(func(part *graph.Reach) []uint32 { return part.Sequences })
}

// Cached reports whether a session takes several values of a sequence at once.
func (r *Reach) Cached(sequence uint32) bool { return r.latest.Traits(sequence)&graph.Cached != 0 }

func (r *Reach) list(of func(*graph.Reach) []uint32) (oids []uint32) {
	for _, part := range r.parts {
		oids = append(oids, of(part)...)
	}
	slices.Sort(oids)
	return slices.Compact(oids)
}

// Counted reports whether PostgreSQL's counts for the session show all that it has done.
func (r *Reach) Counted() bool { return !r.Runs(statement.SetsUnnamed) }

// MayHave reports whether the block may have had one of those effects. If it is not Listed, any object with the trait may have given it one.
func (r *Reach) MayHave(effects statement.Effects, trait graph.Traits) bool {
	return r.All()&effects != 0 || !r.Listed && r.latest.Any(trait)
}

// Outgrown reports whether the code of r, a Listed one, reaches a further sequence by the latest catalog or, with tables, a further table.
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

// ErrRedefined refuses a transaction whose Reach has turned out to be too small, after it was too late to ask again.
var ErrRedefined = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "could not serialize access because a table or function of this transaction was altered concurrently",
	Hint: "The transaction might succeed if retried.",
}

// Unsettled reports whether DDL may have been committed during the block. If so, the block is not Listed from now on.
func (s *State) Unsettled() bool {
	r := &s.Block.ran
	if r.unlisted || !slices.ContainsFunc(r.by, func(known *catalog.Snapshot) bool { return known.Follows() && !known.Settled() }) {
		return false
	}
	r.unlisted = true
	return true
}

// Listed is the SQL condition that a Reach lacks nothing, and that PostgreSQL counts what is done to its relations. $1 is its Condition.
// Each parameter of these steps stands in a subquery, so that PostgreSQL keeps one plan for all values.
const Listed = "(SELECT pg_catalog.current_setting('track_counts') = 'on' AND pg_catalog.pg_my_temp_schema() = $1::pg_catalog.oid)"

// Condition is the parameter of Listed. holds: the step can do with the lists.
func (r *Reach) Condition(holds bool) string {
	if !r.Listed || !holds {
		return "1" // no schema has this OID
	}
	return strconv.FormatUint(uint64(r.schema), 10)
}

// Among is a FROM item for the OIDs in parameter n, each as r.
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

// OIDs is an array of them, as PostgreSQL reads it.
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
