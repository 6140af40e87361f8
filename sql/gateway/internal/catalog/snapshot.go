package catalog

import (
	"slices"
	"sync"

	"mtm"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// Snapshot is the user's code and relations at one time. It is never changed once it is shared.
type Snapshot struct {
	*Index
	Redefined int // differs once a function, type or operator has been altered or dropped

	current      func() bool // the catalog has not changed since it was read
	settled      func() bool // nor is it being changed; nil: that cannot be known
	version      Version     // of the catalog, when it was read
	mark         mtm.CatalogMark
	unseen       []mtm.CatalogChange          // those before mark whose transactions had not ended yet
	unread       bool                         // the catalog has changed, and could not be read: any statement may do anything
	builtins     map[uint32]statement.Effects // nil: it was never read
	suspects     []string                     // see Lessons
	lockingViews map[string]statement.Clauses // by name
}

// Index is a graph that remembers its answers.
type Index struct {
	*graph.Graph
	reached sync.Map // of *graph.Reach, by graph.Node
}

var nothing = &graph.Reach{}

// Reach is what n leads to. It must not be changed.
func (x *Index) Reach(n graph.Node) *graph.Reach {
	if !x.Knows(n) {
		return nothing
	}
	found, known := x.reached.Load(n)
	if !known {
		found, _ = x.reached.LoadOrStore(n, x.Walk(n))
	}
	reach, _ := found.(*graph.Reach)
	return reach
}

// At are the facts of n.
func (x *Index) At(n graph.Node) graph.Facts { return x.Reach(n).Facts }

// with is x with other objects.
func (x *Index) with(objects map[uint32]*graph.Object) *Index {
	if changed := x.With(objects); changed != x.Graph {
		return &Index{Graph: changed}
	}
	return x
}

// Settled reports whether no DDL can have been committed since r was read. Then PostgreSQL has run nothing that r does not know.
func (r *Snapshot) Settled() bool { return r.Follows() && r.settled() }

// Follows reports whether r is kept up to date by all that changes the catalog. If not, it may lack relations.
func (r *Snapshot) Follows() bool { return r.settled != nil && !r.unread }

// Outdated reports whether the catalog may have changed since r was read. One that was never read does not tell.
func (r *Snapshot) Outdated() bool { return r != nil && (r.unread || r.version != nil && !r.current()) }

// Has reports whether the user has a function of that name.
func (r *Snapshot) Has(function string) bool {
	return slices.ContainsFunc(r.From(graph.Node{Kind: graph.Call, Name: function}), func(n graph.Node) bool { return n.OID >= firstUserOID })
}

// Of is what code may do.
func (r *Snapshot) Of(code statement.Code) graph.Facts {
	facts := graph.Facts{Direct: code.Effects, Commands: code.Commands}
	graph.Roots(&code, func(n graph.Node, likely bool) { facts = facts.And(r.At(n).As(likely)) })
	if r.unread {
		facts.Fired |= statement.Obscure
	}
	if slices.ContainsFunc(r.suspects, func(name string) bool { return slices.Contains(code.Calls, name) }) {
		facts.Direct |= statement.Unpreparable
	}
	return facts
}

// Settings are those that code is known to change for its session, sorted.
func (r *Snapshot) Settings(code statement.Code) []string {
	names := slices.Clone(code.Settings)
	graph.Roots(&code, func(n graph.Node, _ bool) { names = append(names, r.Reach(n).Settings...) })
	slices.Sort(names)
	return slices.Compact(names)
}

// Unprepares reports whether to use or write a relation runs, without a further write, code that cannot be prepared.
func (x *Index) Unprepares(oid uint32, how graph.Kind) bool {
	leads := func(to graph.Node) bool { return x.At(to).Direct&statement.Unpreparable != 0 }
	return slices.ContainsFunc(x.From(graph.Node{Kind: graph.Use, OID: oid}), leads) ||
		how == graph.Write && slices.ContainsFunc(x.From(graph.Node{Kind: graph.Write, OID: oid}), leads)
}

func (r *Snapshot) events() statement.Effects { return r.At(graph.Node{Kind: graph.Events}).All() }

// EventsSet reports whether an event trigger may change a setting for its session.
func (r *Snapshot) EventsSet() bool { return r.events()&(statement.Sets|statement.Obscure) != 0 }
