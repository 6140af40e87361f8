// Package graph computes which effects SQL code may have, and which relations it may use, directly or through the functions, views, triggers and
// types that it reaches. It performs no I/O.
//
// A node is an object or a name. A name leads to every object of that name, whatever its schema and arguments, so results are over-approximations.
// Code that cannot be analyzed has the effect statement.Obscure, and must be assumed to do anything.
//
// The cost of a question depends on what the code reaches, and the cost of a change on what has changed. Neither depends on the size of the graph.
package graph

import (
	"hash/maphash"
	"maps"
	"reflect"
	"slices"

	"mtm/sql/statement"
)

// Kind says what a node of the dependency graph stands for: a function, a type, or a relation that is accessed in a certain way. The kind decides
// which further code may run; for example, only a write to a table fires its triggers.
type Kind byte

// The kinds of nodes in the dependency graph. A relation has one node for each kind of access, and some kinds imply others: inserting or updating
// (Fill, Change) implies writing (Write), which implies mentioning the relation (Use).
const (
	// Call is the kind of dependency graph node that stands for a function which SQL code may call.
	Call Kind = 'f'
	// Use is the kind of dependency graph node for a relation that SQL code mentions in any way. Its edges lead to what may run then: the relation's
	// view query, its policies and the code of its columns' types.
	Use Kind = 'u'
	// Write is the kind of dependency graph node for a relation whose rows are written. Its edges lead to the code that a write may run: triggers,
	// rules, checks and the functions in defaults.
	Write Kind = 'w'
	// Fill is the kind of dependency graph node for a table that SQL code names as the target of a write. Its edges lead to the sequences in the
	// table's defaults, whose use a commit may have to report to the other nodes.
	Fill Kind = 'd'
	// Change is the kind of dependency graph node for a table whose rows are updated or deleted. Its edges lead to the tables that reference it by
	// foreign keys, which PostgreSQL then reads or writes too.
	Change Kind = 'c'
	// Scan is the kind of dependency graph node for a table that only the session's own backend reads, never a parallel worker. The session's
	// statistics counters then show whether a serializable transaction really read the table.
	Scan Kind = 's'
	// Query is the kind of dependency graph node for a table that a query reads, possibly in parallel workers. The session's statistics counters omit
	// the workers' reads, so they cannot prove that a serializable transaction did not read the table.
	Query Kind = 'q'
	// Heirs is the kind of dependency graph node whose edges lead from a table to its partitions and inheritance children. Reading or writing the
	// table counts as reading or writing those too.
	Heirs Kind = 'h'
	// Type is the kind of dependency graph node for a data type. Its edges lead to the code that using the type may run: its checks, casts and
	// operators.
	Type Kind = 't'
	// Field is the kind of dependency graph node for code that SQL runs without the syntax of a call: an operator, or a function in field notation
	// (x.f).
	Field Kind = 'o'
	// Events is the kind of the one node that stands for events such as DDL in the dependency graph of database objects. Its edges lead to the
	// functions of the user's event triggers.
	Events Kind = 'e'
	// Anywhere is the kind of the one dependency graph node that every statement is assumed to use. Its edges lead to code that may run without being
	// named: user-defined casts and standard operators between built-in types.
	Anywhere Kind = '*'
)

// Node identifies either one object by its OID, or all objects with a name, as normalized by statement.CodeName.
type Node struct {
	Kind Kind
	OID  uint32
	Name string
}

// Edge says that using From may run or access To, as a write to a table runs its trigger function, or a name in SQL text means a function. The
// gateway follows edges to predict a statement's side effects.
type Edge struct{ From, To Node }

// Traits are flags for the properties of a relation or function that matter to the gateway, such as being temporary or taking advisory locks.
type Traits uint16

// The properties that a relation or function can have.
const (
	Sequence  Traits = 1 << iota // a sequence
	Cached                       // a sequence with CACHE above 1, whose use may not show in the statistics counters
	Temporary                    // a temporary relation, whose use makes PREPARE TRANSACTION fail
	Defers                       // a relation with a deferrable user trigger, which the gateway must fire before it commits
	// Traps marks code that could hide a write in a read-only transaction: it may catch the error, or write a large object, which raises none in
	// PostgreSQL 15.
	Traps
	LocksTables   // code that may run LOCK TABLE
	TakesAdvisory // code that may take an advisory lock, which a commit must then report to the other nodes
	Unprepares    // code that may make PREPARE TRANSACTION fail
	Virtual       // a table with a virtual generated column and REPLICA IDENTITY FULL, whose updates need a workaround
	// Irregular marks a sequence unless it is known that a commit which draws from it only has to tell its position.
	Irregular
	Head         // a sequence whose first values one node counts through
	Parked       // one that has Head, on a node that is not that one
	Commits      // code that may run COMMIT or ROLLBACK
	MovesCursors // code that may run FETCH, MOVE or CLOSE
	Shared       // an unstepped ascending sequence: all nodes draw the same values from it
	Dense        // an unstepped dense sequence: likewise, but only the leader may
)

// Object holds what the system catalogs say about one OID. Its edges may start at other objects: for example, the edge of a foreign key starts at
// the referenced table.
type Object struct {
	Edges  []Edge
	Traits Traits
	Code   *statement.Code // a function body's own side effects, and the functions and tables that it names; nil for other objects
	// Refused is true for a built-in or C function, such as nextval(), that is volatile and parallel unsafe, and so presumably fails in a read-only
	// transaction. A caller that traps errors could hide that failure, and so gets a writable transaction.
	Refused bool
	Session Session // of a function, beyond what its Code shows
	Schema  uint32  // of a relation
	File    uint32  // of a sequence that has Head: its relfilenode, which each deal changes
	Home    string  // of such a sequence: its schema, as statement.CodeName gives it
	Name    string  // of a sequence
	// Serials has the columns of a table whose defaults use sequences, if each of them does nothing but draw, and no rule replaces an INSERT.
	Serials []string
	Table   *Table // nil for any other object, such as a view
	Risk    Risk   // of a function, beyond what its Code shows
}

// Replaces reports whether putting o in the place of old, the cached object with the same OID, redefines a user's function, type or operator.
// PostgreSQL alters those without waiting for their users, so the tables that open transactions have used must then be read from pg_locks. For a
// type, Replaces also copies the old names to o, because an already compiled function keeps using the type under them. Both o and old may be nil.
func (o *Object) Replaces(oid uint32, old *Object) (code bool) {
	if old == nil || oid < firstUserOID {
		return false
	}
	for _, e := range old.Edges {
		if e.From.Name == "" || e.To.OID != oid || e.To.Kind == Use {
			continue
		}
		if code = true; e.To.Kind == Type && o != nil && !slices.Contains(o.Edges, e) {
			o.Edges = append(o.Edges, e)
		}
	}
	return code || old.Code != nil
}

// firstUserOID is the lowest OID of objects that are created after initdb (PostgreSQL's FirstNormalObjectId).
const firstUserOID = 16384

// Graph is an immutable graph of catalog objects, with edges to the code and relations that each may use. The zero value is empty.
type Graph struct {
	objects shared[uint32, *Object]
	links   shared[Node, []link]
	count   [16]int // the number of objects with each trait, by bit position
}

// link is the target of an edge, together with the OID of the object that contributed the edge.
type link struct {
	to    Node
	owner uint32
}

// With returns a copy of g in which the given objects replace those with the same OIDs; a nil object removes its OID. With returns g itself if
// nothing differs.
func (g *Graph) With(objects map[uint32]*Object) *Graph {
	next, changed, added := *g, map[uint32]bool{}, map[Node][]link{}
	setObject, setLinks := next.objects.edit(), next.links.edit()
	for _, oid := range slices.Sorted(maps.Keys(objects)) {
		old, fresh := g.objects.get(oid), objects[oid]
		if reflect.DeepEqual(old, fresh) {
			continue
		}
		changed[oid] = true
		setObject(oid, fresh, fresh != nil)
		for _, e := range next.tally(old, -1) {
			added[e.From] = slices.Clip(added[e.From])
		}
		for _, e := range next.tally(fresh, 1) {
			added[e.From] = append(added[e.From], link{e.To, oid})
		}
	}
	if len(changed) == 0 {
		return g
	}
	for from, more := range added {
		links := slices.DeleteFunc(slices.Clone(g.links.get(from)), func(l link) bool { return changed[l.owner] })
		links = append(links, more...)
		setLinks(from, links, len(links) > 0)
	}
	return &next
}

// tally adds by (1 or -1) to the number of objects that have each of o's Traits, such as being temporary, as the relation or function o enters or
// leaves the dependency graph. It returns o's edges. o may be nil.
func (g *Graph) tally(o *Object, by int) []Edge {
	if o == nil {
		return nil
	}
	for bit := range g.count {
		if o.Traits&(1<<bit) != 0 {
			g.count[bit] += by
		}
	}
	return o.Edges
}

// Any reports whether any relation or function in the database has one of the given properties, such as taking advisory locks.
func (g *Graph) Any(traits Traits) bool {
	for bit, n := range g.count {
		if n > 0 && traits&(1<<bit) != 0 {
			return true
		}
	}
	return false
}

// Object returns the object with the given OID, or nil. The result must not be modified.
func (g *Graph) Object(oid uint32) *Object { return g.objects.get(oid) }

// Traits returns the traits of the object with the given OID, or 0 if there is no such object.
func (g *Graph) Traits(oid uint32) Traits {
	if o := g.objects.get(oid); o != nil {
		return o.Traits
	}
	return 0
}

// From returns the targets of the edges that start at n.
func (g *Graph) From(n Node) (ends []Node) {
	for _, l := range g.links.get(n) {
		ends = append(ends, l.to)
	}
	return ends
}

// shared is a copy-on-write map. It is split into 256 parts, and copies share the parts that they have not changed.
type shared[K comparable, V any] struct{ parts [256]map[K]V }

var seed = maphash.MakeSeed()

func (s *shared[K, V]) get(key K) V { return s.parts[uint8(maphash.Comparable(seed, key))][key] }

// edit returns a function that sets or deletes keys in s without affecting other copies of s.
func (s *shared[K, V]) edit() func(key K, value V, present bool) {
	var own [256]bool
	return func(key K, value V, present bool) {
		at := uint8(maphash.Comparable(seed, key))
		if !own[at] {
			part := make(map[K]V, len(s.parts[at])+1)
			maps.Copy(part, s.parts[at])
			s.parts[at], own[at] = part, true
		}
		if present {
			s.parts[at][key] = value
		} else {
			delete(s.parts[at], key)
		}
	}
}
