package graph

import (
	"slices"

	"mtm/sql/statement"
)

// Reach summarizes what using one function, relation or name may lead to, through any chain of calls, views, triggers and foreign keys: the side
// effects, and the relations and sequences that may be used.
type Reach struct {
	Facts
	// Settings names the settings that using the function or relation is known to change for the session, and that an aborted commit must restore.
	Settings []string
	// Relations has the OIDs of the tables and views that using one function or relation may access in turn, by kind of access, such as read or
	// write. The lists are incomplete if some code on the way computes relation names (statement.ReadsComputed) or cannot be analyzed (statement.Obscure).
	Relations map[Kind][]uint32
	// Sequences has the OIDs of the sequences from which the code may take values.
	Sequences []uint32
	// Heads has those of them that have a head.
	Heads Heads
	// DrawsAny is true if the code computes the name of a table that it fills, or of a sequence from which it draws.
	DrawsAny bool
	// SetsInCode is true if a user's function calls setval(), and SetsAny if it computes the sequence.
	SetsInCode, SetsAny bool
	// Values has the sequence values that the code may take over from an earlier statement.
	Values []statement.Value
	// Bare, if not nil, stands for Sequences where the code writes a table by this name and gives no schema.
	Bare *Draws
	// Traits is the union of the properties of all relations that may be accessed. From it a commit learns whether a temporary table prevents PREPARE
	// TRANSACTION, or deferred triggers must be fired. Those count only if their table may be written.
	Traits Traits
	Risk   Risk
	// Keys has the keys that an insert must satisfy, for a table's name of kind Fill. Risk does not cover them, since its columns decide.
	Keys FreshKeys
}

// Roots calls visit for each name in the SQL code that may mean a function, relation or operator. Following the dependencies of these objects yields
// all that the code may run. likely is false if the name's position makes that meaning improbable, as when it may be a mere column name.
func Roots(code *statement.Code, visit func(n Node, likely bool)) {
	each := func(kind Kind, names []string, likely bool) {
		for _, name := range names {
			visit(Node{Kind: kind, Name: name}, likely)
		}
	}
	each(Call, code.Calls, true)
	each(Use, code.Calls, false) // what looks like a call may be a cast, or a table with a column list
	each(Use, code.Names, true)
	each(Use, code.Targets, false)
	each(Fill, code.Written, true)
	each(Change, code.Changed, true)
	each(Field, code.Fields, true)
	visit(Node{Kind: Anywhere}, true)
}

// Mentions reports whether code has one of the words, as a name or a keyword.
func Mentions(code *statement.Code, words ...string) bool {
	return slices.ContainsFunc(words, func(word string) bool {
		return slices.Contains(code.Names, word) || slices.Contains(code.Targets, word) || slices.Contains(code.Calls, word)
	})
}

// Sources calls visit for each name of a relation whose rows the SQL code may read. Callers use these names only to list the tables that a
// transaction may have read; the side effects of the code come from Roots.
func Sources(code *statement.Code, visit func(n Node)) {
	for _, name := range code.Queried {
		visit(Node{Kind: Query, Name: name})
	}
	for _, name := range code.Scanned {
		visit(Node{Kind: Scan, Name: name})
	}
}

// ofRelation reports whether k stands for an access to a relation, such as a read or a write, as opposed to a function, a type or an operator.
func (k Kind) ofRelation() bool {
	return k == Use || k == Write || k == Fill || k == Change || k == Scan || k == Query
}

// stored returns the key under which the dependency graph keeps the edges that start at n. A relation's name means the same relations whether it is
// read or written, so its edges are kept only once, under the kind for any mention (Use).
func (n Node) stored() Node {
	if n.OID == 0 && n.Kind.ofRelation() {
		n.Kind = Use
	}
	return n
}

// Knows reports whether n, a name from SQL text or an OID, may mean a catalog object whose side effects are worth looking up. Most words of a
// statement name no object.
func (g *Graph) Knows(n Node) bool {
	return n.OID != 0 && (n.Kind == Call || n.Kind.ofRelation()) || n.Name == statement.AnyName || len(g.links.get(n.stored())) > 0
}

// Walk traverses the graph from n, and summarizes everything that it reaches.
func (g *Graph) Walk(n Node) *Reach {
	w := walker{Graph: g, found: &Reach{Relations: map[Kind][]uint32{}}, seen: map[Node]way{}}
	w.visit(n, direct)
	w.drain()
	if w.found.Bare = g.bareDraws(n); n.Kind == Fill && n.OID == 0 {
		w.found.Keys = g.freshKeys(n.Name)
	}
	for kind, oids := range w.found.Relations {
		w.found.Relations[kind] = sorted(oids)
	}
	w.found.Sequences, w.found.Settings, w.found.Values = sorted(w.found.Sequences), sorted(w.found.Settings), statement.TidyValues(w.found.Values)
	w.found.Heads = g.headsAmong(w.found.Sequences)
	return w.found
}

func sorted[T uint32 | string](list []T) []T {
	slices.Sort(list)
	return slices.Clip(slices.Compact(list))
}

// way says how SQL code comes to run a function, such as by a direct call or through a trigger. Only a direct call's write makes the gateway give a
// SELECT a writable transaction from the start. Each value is one bit.
type way uint8

const (
	direct way = 1 << iota
	// anywhere marks code that any statement may run without naming it, such as a user-defined cast. Its writes count as unlikely, or else every read
	// would need a writable transaction. A read that does write fails with a read-only error, and is repeated in a writable one.
	anywhere
	// fired marks code that only possibly runs: a written table's triggers and rules, or an object matched by a computed name or by what may be a
	// column name. Its writes do not make the gateway treat a SELECT as a write.
	fired
)

// As returns the side effects f of an object whose name appears in SQL text. If likely is false, as when the name may be a column's, they are
// downgraded to merely possible, so that a SELECT does not get a writable transaction for them.
func (f Facts) As(likely bool) Facts {
	if likely {
		return f
	}
	return f.fired()
}

type walker struct {
	*Graph
	found *Reach
	seen  map[Node]way
	todo  []reached // a queue, because users choose how long a chain of calls is
}

type reached struct {
	node Node
	by   way
}

func (w *walker) visit(n Node, by way) {
	switch {
	case n.Kind == Write, n.Kind == Fill, n.Kind == Change, n.Name == statement.AnyName:
		by = fired
	case n.Kind == Anywhere && by == direct:
		by = anywhere
	}
	if !w.Knows(n) || w.seen[n]&by != 0 {
		return
	}
	w.seen[n] |= by
	w.todo = append(w.todo, reached{n, by})
}

func (w *walker) drain() {
	for ; len(w.todo) > 0; w.todo = w.todo[1:] {
		w.follow(w.todo[0].node, w.todo[0].by)
	}
}

// follow notes what n does itself, and visits what it leads to.
func (w *walker) follow(n Node, by way) {
	switch {
	case n.Kind.ofRelation() && n.Name == statement.AnyName:
		w.anyRelation(n.Kind)
	case n.Kind.ofRelation() && n.OID != 0:
		w.relation(n, by)
	case n.Kind == Call && n.OID != 0:
		w.function(n.OID, by)
	}
	for _, l := range w.links.get(n.stored()) {
		if n.OID == 0 && n.Kind.ofRelation() && n.Kind != Use {
			// The SQL reads or writes a table of this name. Skip any type of that name, and visit each such relation as read or written, since that
			// decides which code, such as triggers, may run.
			if l.to.Kind != Use {
				continue
			}
			l.to.Kind = n.Kind
		}
		if n.OID != 0 && l.to.Kind == Fill { // a view or a rule writes, with columns that are not known
			w.found.Risk |= Inserts
		}
		w.visit(l.to, by)
	}
}

// anyRelation handles a relation name that is computed at run time, by collecting the side effects of every relation that it could mean. A relation
// without edges in the dependency graph has no triggers, view query or other code, and is skipped.
func (w *walker) anyRelation(kind Kind) {
	w.found.DrawsAny = w.found.DrawsAny || kind == Fill
	if w.found.Commands |= statement.ReadsComputed; kind == Scan || kind == Query {
		return
	} else if kind != Use {
		w.found.Commands |= statement.Unlisted
	}
	for _, part := range w.links.parts {
		for n := range part {
			if n.OID != 0 && n.OID != settingsView && (n.Kind == Use || n.Kind == Type && kind == Use || n.Kind == Write && kind != Use) {
				w.visit(n, fired)
			}
		}
	}
}

func (w *walker) relation(n Node, by way) {
	traits := w.Traits(n.OID)
	w.found.Risk |= w.riskOfAccess(n)
	if w.found.Traits |= traits &^ Defers; traits&Sequence != 0 {
		w.found.Sequences = append(w.found.Sequences, n.OID)
	} else if traits&Temporary == 0 {
		w.found.Relations[n.Kind] = append(w.found.Relations[n.Kind], n.OID)
	}
	switch n.Kind {
	case Fill, Change:
		w.visit(Node{Kind: Write, OID: n.OID}, by)
	case Write:
		w.found.Traits |= traits & Defers
		w.visit(Node{Kind: Use, OID: n.OID}, by)
	}
	for _, l := range w.links.get(Node{Kind: Heirs, OID: n.OID}) {
		w.visit(Node{Kind: n.Kind, OID: l.to.OID}, by)
	}
}

func (w *walker) function(oid uint32, by way) {
	o := w.objects.get(oid)
	if o == nil || o.Code == nil {
		return
	}
	w.found.Traits |= o.Traits & Commits
	w.found.DrawsAny = w.found.DrawsAny || o.Code.Has(statement.DrawsComputed)
	w.found.SetsAny = w.found.SetsAny || o.Code.Has(statement.SetsComputed)
	w.found.SetsInCode = w.found.SetsInCode || oid >= firstUserOID && o.Code.Commands&statement.SetsSequence != 0
	w.found.Risk |= o.Risk | w.OwnRisk(o.Code, w.freshKeys)
	facts := Own(o.Code).And(Facts{Refused: o.Refused, Session: o.Session})
	w.found.Values = append(w.found.Values, o.Code.Values...)
	if by == anywhere {
		facts.Direct, facts.Fired = facts.Direct&^statement.Writes, facts.Direct
	}
	w.found.Facts, w.found.Settings = w.found.And(facts.As(by != fired)), append(w.found.Settings, o.Code.Settings...)
	Roots(o.Code, func(n Node, _ bool) { w.visit(n, by) })
	Sources(o.Code, func(n Node) { w.visit(n, by) })
}
