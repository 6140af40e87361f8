package plan

import (
	"slices"
	"strconv"
	"strings"

	"mtm/internal/mtm"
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

// ran records the code that a transaction block has run, so that its commit can tell which tables it may have written without reading pg_locks.
type ran struct {
	code  statement.Code
	types []uint32 // the OIDs of the user-defined types of parameters in the transaction's Parse messages
	// by has each version of the cached catalog whose functions and triggers the transaction may have run, since DDL can commit while it is open.
	by []*catalog.Snapshot
	// queries is true once the transaction has run anything that may execute user code. Any DDL after that makes the commit read pg_locks to find the
	// tables used.
	queries bool
	// defines is true if the transaction began with DDL that executes no user code, such as DROP or GRANT. Its commit then need not ask which
	// sequences it used, unless a query follows, which may use definitions that the cached catalog lacks.
	defines  bool
	fills    bool // a statement writes a table, whose defaults may use a sequence
	executes bool // the block has run EXECUTE, so the tables of all prepared statements count as possibly used
	unlisted bool
	// locking sums up the locking clauses of the statements.
	locking statement.Clauses
	// movedPath is true if search_path may have changed since the first query.
	movedPath bool
	// cursorCollides is true if the block has declared a cursor whose query may collide.
	cursorCollides bool
}

// addSnapshot records a version of the cached catalog whose functions and triggers the transaction may run. Concurrent DDL can change them while it
// is open, so the commit considers every recorded version when it predicts which relations the transaction has used.
func (r *ran) addSnapshot(known *catalog.Snapshot) {
	switch n := len(r.by); {
	case n > 0 && r.by[n-1] == known:
	case n > 0 && r.by[n-1].Redefined != known.Redefined:
		// A function, type or operator was redefined while the transaction ran, perhaps more than once. It may have run a definition that the gateway
		// never saw, so its commit must find the tables used in pg_locks.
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

// Begins records the cached catalog at the start of a transaction block, from which the commit works out which tables the block may have written. A
// backend reloads a changed function only when it takes a lock, so the block may still run these definitions later on.
func (s *State) Begins() { s.Block.ran.addSnapshot(s.Node.Catalog) }

// noteReach records the functions and tables that st names, so that the commit knows which tables to check for writes. If facts, the statement's side
// effects, make those unpredictable, the commit reads pg_locks instead.
func (s *State) noteReach(st Statement, facts graph.Facts) {
	r := &s.Block.ran
	sets := st.Body.Commands&statement.SetsPath != 0 || st.Kind == statement.Savepoint && st.Body.Effects&statement.Undoes != 0 && s.Block.saw(tagSet) // a rollback may undo a SET
	r.movedPath = r.movedPath || sets && r.queries
	switch {
	case st.Controls(), st.Kind == statement.Session && st.Body.Commands&statement.Unlisted == 0:
		return
	case st.Kind == statement.DDL && onlyDefines(st.Statement) && !r.queries:
		r.defines, s.temporary.stale = true, true
		return
	case st.Kind != statement.Read && st.Kind != statement.Write && st.Kind != statement.CopyFrom, r.defines, st.Locks != nil,
		unknown(facts), st.Timing == statement.Prepared && s.hidesPrepared:
		r.unlisted, s.temporary.stale = true, true
	}
	r.queries, r.fills = true, r.fills || len(st.Body.Written) > 0
	s.hidesPrepared = s.hidesPrepared || st.Kind != statement.Session && !st.Has(statement.Lasting) && facts.May(statement.Lingers)
	if r.addSnapshot(s.Node.Catalog); r.unlisted {
		return
	}
	remember(&r.code, st.Body)
	if st.Query != nil {
		r.locking = r.locking.And(st.Query.Clauses)
	}
	r.executes = r.executes || st.Timing == statement.Prepared
	for _, oid := range st.Types {
		if !slices.Contains(r.types, oid) {
			r.types, r.unlisted = append(r.types, oid), r.unlisted || len(r.types) == maxCalls
		}
	}
}

// Readies records a statement that is parsed or bound, but not executed at once, so that the commit checks its tables for writes too. Its functions
// may run anyway: PostgreSQL checks its parameters, and FETCH can run its portal.
func (s *State) Readies(st Statement) { s.noteReach(st, s.Facts(st.Statement)) }

// unlisted reports whether a commit must read pg_locks to learn which relations SQL with the given side effects has used. That is so if their names
// are computed, or the statistics counters do not show the use, as with LOCK TABLE or a new temporary table.
func unlisted(facts graph.Facts) bool { return unknown(facts) || facts.Runs(statement.ReadsComputed) }

// unknown is unlisted, unless the code only reads relations by computed names. The graph then still shows what it may write or draw.
func unknown(facts graph.Facts) bool {
	return facts.Runs(statement.Unlisted) || facts.May(statement.MakesTemporary|statement.LocksTable)
}

// MayLockUnnamed reports whether the block's functions and triggers may have locked tables that no statement names.
func (b *Block) MayLockUnnamed() bool {
	return unknown(graph.Facts{Direct: b.Effects, Fired: b.fired, Commands: b.Commands})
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

// Defines reports whether the block has run any DDL statement, even one that changed nothing, and so may have fired event triggers.
func (b *Block) Defines() bool { return b.DDL || b.ran.defines }

// onlyDefines reports whether a commit need not ask which sequences a DDL statement used: it is known to use none, and to run no code except the
// operators and casts of a key constraint, such as a foreign key.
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
	stale   bool // the session's temporary objects may have changed, so a commit must reload them or read pg_locks
	used    bool // the session has had temporary objects, even if discarded since, so they are worth reloading
}

// discard records a DISCARD ALL, which empties the temporary schema. had is true if the session may have had temporary objects.
func (t *temporary) discard(had bool) {
	*t = temporary{schema: t.schema, stale: t.stale && t.schema == 0, used: t.used || had}
}

// TemporarySchema returns the OID of the session's temporary schema, so that the gateway can load the definitions of the objects in it.
var TemporarySchema = Declare("temporary_schema", "SELECT pg_catalog.pg_my_temp_schema()")

// LacksTemporary reports whether the gateway should reload the session's temporary objects, which may have changed, before the commit. Without them,
// the commit needs the costlier pg_locks to find which tables the transaction used.
func (s *State) LacksTemporary() bool {
	t, r := &s.temporary, &s.Block.ran
	return t.stale && (t.used || s.Temporary) && !r.unlisted && !r.defines && s.Node.Catalog.Follows()
}

// KnowsTemporary stores the session's committed temporary objects, so that commits can tell which tables were used through them. objects is nil if
// they could not be read.
func (s *State) KnowsTemporary(schema uint32, objects *catalog.Private) {
	if objects != nil {
		s.temporary = temporary{schema: schema, objects: objects, used: true}
	}
}

// Reach lists the side effects, such as locks or notifications, and the relations and sequences that a transaction's code may involve. The commit
// asks PostgreSQL only about those.
type Reach struct {
	graph.Facts
	// Traits is the union of the properties of the relations that the transaction may have used. It shows, for example, whether a temporary table
	// prevents PREPARE TRANSACTION.
	Traits graph.Traits
	// Listed is true if the transaction's code shows all relations and sequences that it may have used; if not, the lists are empty, and the commit
	// reads pg_locks. Even if true, queries must check that track_counts is on and the temporary schema is unchanged (the constant Listed).
	Listed bool
	// Defines is true if the transaction has run only DDL that executes no user code, such as DROP or GRANT. The gateway does not work out which
	// relations that affects, so the commit's check for written tables must read pg_locks.
	Defines bool

	ran     ran
	schema  uint32
	parts   []part
	noDraws bool // it reaches no sequence, which may be known although Listed is false
	onPath  bool // the session's search_path has had the same schemas for all statements
	latest  *catalog.Index
}

// part is what one name of the transaction's code reaches.
type part struct {
	*graph.Reach
	use use
}

// use says what the code does with a name, as far as that narrows the sequences that it reaches.
type use uint8

const (
	anyUse    use = iota
	fillsBare     // it writes a table, and gives no schema
	updates       // it writes a table, but uses none of its defaults
)

// Reach predicts the open transaction's side effects, and the relations and sequences that it may have used, so that its commit need not read
// pg_locks. A transaction without client statements is one that the gateway runs for itself; its SQL is not recorded, so its relations count as
// unknown.
func (s *State) Reach() *Reach {
	b := &s.Block
	b.ran.addSnapshot(s.Node.Catalog)
	b.ran.unlisted = b.ran.unlisted || !b.ran.defines && (b.DDL || !b.ran.queries)
	found := s.reachOf(b.ran)
	if found.Facts = found.And(graph.Facts{Direct: b.Effects, Fired: b.fired}); !found.Listed && !found.noDraws && !b.ran.unlisted {
		b.ran.unlisted, s.temporary.stale = true, true
	}
	found.onPath = !s.Overtaken() && found.keepsPath() // DDL may have changed what is on the path
	return found
}

func (r *Reach) keepsPath() bool {
	return !r.ran.movedPath && !r.Runs(statement.SetsPath|statement.SetsUnnamed) && r.All()&statement.Sets == 0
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
		// Use the session's temporary objects to list the transaction's tables only if their definitions are current. Otherwise found.schema stays 0,
		// so that the commit reads pg_locks instead if the session has a temporary schema.
		objects, found.schema = t.objects, t.schema
	}
	for _, known := range r.by {
		index := objects.Over(known.Index)
		if found.add(index, &r.code); r.executes {
			found.add(index, &s.prepared.code)
		}
		for _, oid := range r.types {
			found.note(index.Reach(graph.Node{Kind: graph.Type, OID: oid}), false, anyUse)
		}
	}
	found.noDraws = !s.temporary.stale && !unknown(found.Facts) && !found.mayDraw()
	if found.Listed = !unlisted(found.Facts); !found.Listed {
		found.parts = nil
	}
	return found
}

func (r *Reach) add(index *catalog.Index, code *statement.Code) {
	r.Facts = r.And(graph.Facts{Direct: code.Effects, Commands: code.Commands})
	graph.Roots(code, func(n graph.Node, likely bool) { r.note(index.Reach(n), likely, useOf(n, code)) })
	graph.Sources(code, func(n graph.Node) { r.note(index.Reach(n), false, anyUse) })
}

// fillingWords are the keywords without which a statement that updates or deletes rows evaluates no default.
var fillingWords = []string{"default", "insert", "copy", "truncate", "refresh"}

func useOf(n graph.Node, code *statement.Code) use {
	switch {
	case n.Kind != graph.Fill:
		return anyUse
	case slices.Contains(code.Changed, n.Name) && !graph.Mentions(code, fillingWords...): // the node of kind Change has its triggers
		return updates
	case slices.Contains(code.Fields, n.Name), slices.Contains(code.Calls, n.Name): // a name behind a dot, perhaps before the column list of COPY
		return anyUse
	}
	return fillsBare
}

func (r *Reach) note(reached *graph.Reach, likely bool, how use) {
	if r.Facts, r.Traits = r.And(reached.As(likely)), r.Traits|reached.Traits; len(reached.Relations)+len(reached.Sequences) > 0 {
		r.parts = append(r.parts, part{reached, how})
	}
}

// Relations returns the sorted OIDs of the permanent relations that, judging by its code, the block may have accessed as how says, such as by a
// write. The commit checks their statistics counters.
func (r *Reach) Relations(how graph.Kind) []uint32 {
	return r.list(func(part *graph.Reach) []uint32 { return part.Relations[how] })
}

// draws lists the sequences from which the block may have taken values. Where it can, it gives names instead if many tables share one.
func (r *Reach) draws() (all graph.Draws) {
	for _, p := range r.parts {
		switch {
		case p.use == updates || len(p.Sequences) == 0:
		case p.use == fillsBare && r.onPath && p.Bare != nil:
			all = all.Add(*p.Bare)
		default:
			all = all.Add(graph.Draws{OIDs: p.Sequences})
		}
	}
	return all
}

// Cached reports whether the sequence has CACHE above 1, so that a session takes several values at once.
func (r *Reach) Cached(sequence uint32) bool { return r.latest.Traits(sequence)&graph.Cached != 0 }

func (r *Reach) list(of func(*graph.Reach) []uint32) (oids []uint32) {
	for _, p := range r.parts {
		oids = append(oids, of(p.Reach)...)
	}
	slices.Sort(oids)
	return slices.Compact(oids)
}

// Counted reports whether the statistics counters reliably show which tables and sequences the block used: its code cannot have turned track_counts
// off.
func (r *Reach) Counted() bool { return !r.Runs(statement.SetsUnnamed) }

// onlyChecks reports whether all code of the transaction is known, and none has FOR KEY SHARE. Code that is stored counts with any locking clause.
func (r *Reach) onlyChecks() bool {
	return r.Listed && !r.Defines && r.ran.locking.Weakest != statement.ForKeyShare && !r.ran.executes && !r.May(statement.LocksRows)
}

// MayHave reports whether the commit must check for any of the given side effects, such as LOCK TABLE. If it is unknown what code the transaction
// ran, that is so if any object in the database has trait, the flag for causing them.
func (r *Reach) MayHave(effects statement.Effects, trait graph.Traits) bool {
	return r.All()&effects != 0 || !r.Listed && r.latest.Any(trait)
}

// Outgrown reports whether concurrent DDL may have let the transaction use sequences, or also tables if tables is true, that r does not list. The
// commit has reported only the use of those in r to the other nodes, and so must then fail.
func (s *State) Outgrown(r *Reach, tables bool) bool {
	again := r.ran
	again.by = append(slices.Clone(again.by), s.Node.Catalog)
	later := s.reachOf(again)
	later.onPath = r.onPath && later.keepsPath()
	now, before := later.draws(), r.draws()
	grown := !later.Listed || len(now.Names) > len(before.Names) || len(now.OIDs) > len(before.OIDs) ||
		r.mayDraw() && later.Traits&^r.Traits&graph.Irregular != 0
	for _, how := range []graph.Kind{graph.Write, graph.Scan, graph.Query} {
		grown = grown || tables && len(later.Relations(how)) > len(r.Relations(how))
	}
	return grown
}

// ErrRedefined aborts a transaction that concurrent DDL may have let use a sequence or table of which its commit has not told the other nodes. That
// is noticed after the transaction's last query, too late to add it.
var ErrRedefined = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "could not serialize access because a table or function of this transaction was altered concurrently",
	Hint: "The transaction might succeed if retried.",
}

// Unsettled reports whether DDL, such as a new trigger, may have committed while the transaction ran, and made it write tables that the gateway does
// not expect. If so, the commit's later queries find the written tables in pg_locks.
func (s *State) Unsettled() bool {
	r := &s.Block.ran
	if r.unlisted || !slices.ContainsFunc(r.by, func(known *catalog.Snapshot) bool { return known.Follows() && !known.Settled() }) {
		return false
	}
	r.unlisted = true
	return true
}

// Listed is the SQL condition under which a commit may find the relations that it used by the statistics counters of a list of candidates, instead of
// by pg_locks: track_counts is on, and the session's temporary schema is $1, the one that the list covers (Reach.Condition). Queries that use Listed
// put each parameter in a subquery, so that PostgreSQL keeps one plan for all values.
const Listed = "(SELECT " + listed + ")"

// listed is Listed for a query that is too simple to have a better plan for some values.
const listed = "pg_catalog.current_setting('track_counts') = 'on' AND pg_catalog.pg_my_temp_schema() = $1::pg_catalog.oid"

// Condition returns the query parameter ($1 of Listed) that chooses how a commit finds the relations that it used. The OID of the session's temporary
// schema selects the statistics counters of those in r. If r is incomplete, or the caller's own precondition holds is false, the value selects
// pg_locks.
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
	Scanned = "(pg_catalog.pg_stat_get_xact_blocks_fetched(r) <> 0 OR " + Searched + ")"
	// Searched is Scanned without the pages that a mere insert fetches.
	Searched = "(pg_catalog.pg_stat_get_xact_numscans(r) <> 0 " +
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
