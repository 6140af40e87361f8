// Package graph tells what code may do, and which relations it may use, directly or through the functions, views, triggers and types that
// it reaches. It is pure.
//
// A node is an object or a name. A name leads to every object that has it, whatever its schema and arguments, so answers err towards too
// much. What cannot be read is statement.Obscure, which must be taken for anything.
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

// Kind says what a Node is, and how it comes to run code.
type Kind byte

// The kinds. Some stand for others too: Fill and Change for Write, and Write for Use.
const (
	Call     Kind = 'f' // a function
	Use      Kind = 'u' // a relation that is named: its query, its policies, the types of its columns
	Write    Kind = 'w' // one whose rows are written: its triggers, rules and checks, and the functions in its defaults
	Fill     Kind = 'd' // one that code writes by name: the sequences in its defaults
	Change   Kind = 'c' // one whose rows are updated or deleted: the foreign keys that refer to it
	Scan     Kind = 's' // one whose rows the session itself may read
	Query    Kind = 'q' // one whose rows parallel workers may read too
	Heirs    Kind = 'h' // leads to the partitions and children of a table, which are treated as the table is
	Type     Kind = 't' // its checks, casts and operators
	Field    Kind = 'o' // an operator, or a function that is written as a field
	Events   Kind = 'e' // the event triggers
	Anywhere Kind = '*' // what any statement may run unnamed: casts and SQL's own operators, between built-in types
)

// Node is an object by its OID, or all objects of a name, as statement.CodeName gives it.
type Node struct {
	Kind Kind
	OID  uint32
	Name string
}

// Edge says that From may run To.
type Edge struct{ From, To Node }

// Traits say what an Object is or has.
type Traits uint16

// The traits.
const (
	Sequence      Traits = 1 << iota // it is a sequence
	Cached                           // … of which a session takes several values at once
	Temporary                        // it is a temporary relation
	Defers                           // it has a trigger of the user's that can be deferred
	Traps                            // it may trap an error, or write a large object where no write is expected
	LocksTables                      // it may run LOCK TABLE
	TakesAdvisory                    // it may take an advisory lock
	Unprepares                       // it may do what cannot be prepared
	Virtual                          // it has a virtual generated column, and the whole row is its replica identity
)

// Object is all that the catalogs say of one OID. Its edges may begin elsewhere: a foreign key leads from the table that it refers to.
type Object struct {
	Edges   []Edge
	Traits  Traits
	Code    *statement.Code // of a function
	Refused bool            // see Facts
}

// Replaces reports whether old, which may be nil, is a function, type or operator of the user's with that OID. To alter one of those
// waits for no transaction that uses it. o, which may be nil too, gets the old names of a type: a compiled function goes on using it by them.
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

// firstUserOID is the first that initdb does not use.
const firstUserOID = 16384

// Graph never changes. The zero value is empty.
type Graph struct {
	objects shared[uint32, *Object]
	links   shared[Node, []link]
	count   [16]int // of the objects with each trait
}

// link is the end of an edge, and the object that has the edge.
type link struct {
	to    Node
	owner uint32
}

// With is g with those objects in place of what it had for their OIDs; nil removes one. It is g itself if nothing differs.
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

// tally counts the traits of o, which may be nil, and gives its edges.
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

// Any reports whether an object has one of those traits.
func (g *Graph) Any(traits Traits) bool {
	for bit, n := range g.count {
		if n > 0 && traits&(1<<bit) != 0 {
			return true
		}
	}
	return false
}

// Object is that of an OID, or nil. It must not be changed.
func (g *Graph) Object(oid uint32) *Object { return g.objects.get(oid) }

// Traits are those of the object with that OID.
func (g *Graph) Traits(oid uint32) Traits {
	if o := g.objects.get(oid); o != nil {
		return o.Traits
	}
	return 0
}

// From gives the ends of the edges that begin at n.
func (g *Graph) From(n Node) (ends []Node) {
	for _, l := range g.links.get(n) {
		ends = append(ends, l.to)
	}
	return ends
}

// shared is a map whose copies share the parts that they have not changed.
type shared[K comparable, V any] struct{ parts [256]map[K]V }

var seed = maphash.MakeSeed()

func (s *shared[K, V]) get(key K) V { return s.parts[uint8(maphash.Comparable(seed, key))][key] }

// edit gives a function that sets or deletes keys in s, and in no other copy.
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
