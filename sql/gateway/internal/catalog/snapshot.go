package catalog

import (
	"slices"
	"sync"
	"sync/atomic"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// Snapshot describes the user's code and relations at one point in time. It is immutable once it is shared.
type Snapshot struct {
	*Index
	// Redefined increases when a function, type or operator is altered or dropped. If that happens during a transaction, its commit cannot predict
	// which tables it used, and reads pg_locks instead.
	Redefined int

	// current reports whether the catalog is unchanged since the Snapshot was read.
	current func() bool
	// settled reports whether no DDL has committed since the Snapshot was read, and none is committing, so that the Snapshot describes all code that
	// ran meanwhile. It is nil if the catalog was never read.
	settled func() bool
	// version is the node's marker of function and trigger changes when the Snapshot was read. Once the marker differs, the Snapshot is out of date.
	version Version
	mark    mtm.CatalogMark
	// unseen has the logged catalog changes whose transactions were not yet visible when the Snapshot was read. The next refresh reads their objects
	// again.
	unseen []mtm.CatalogChange
	// unread is true if the catalog has changed and could not be read. Any statement is then assumed to have any effect.
	unread bool
	// builtins has the side effects of PostgreSQL's built-in functions, such as sending a notification, by OID. It is nil if the catalog was never
	// read.
	builtins map[uint32]statement.Effects
	modes    bool // see reader
	// suspects names the functions that a transaction had called when PostgreSQL unexpectedly refused to prepare it. Later transactions that call
	// them skip PREPARE TRANSACTION, and stay open until the cluster has decided.
	suspects []string
	// lockingViews has the locking clauses of views and rules, by relation name.
	lockingViews map[string]statement.Clauses
}

// Index is the dependency graph of the user's functions, views and triggers, with a cache of what is reachable from each node.
type Index struct {
	*graph.Graph
	// reached caches, for each function, relation or name, the side effects and tables that using it may involve indirectly (a *graph.Reach), so that
	// the dependencies are not searched for every statement.
	reached sync.Map
	few     atomic.Pointer[graph.Heads]
}

// FewHeads is that of the Graph, which it computes once.
func (x *Index) FewHeads() graph.Heads {
	if x.few.Load() == nil {
		x.few.Store(new(x.Graph.FewHeads()))
	}
	return *x.few.Load()
}

var nothing = &graph.Reach{}

// Reach returns the side effects and the relations that using the function, relation or name n may lead to, directly or indirectly. The result is
// shared, and must not be modified.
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

// At returns the side effects, such as writes or locks, that using the function, relation or name n may have, directly or indirectly.
func (x *Index) At(n graph.Node) graph.Facts { return x.Reach(n).Facts }

// with returns an Index in which the given objects are added, replaced or removed. It returns x itself if nothing differs.
func (x *Index) with(objects map[uint32]*graph.Object) *Index {
	if changed := x.With(objects); changed != x.Graph {
		return &Index{Graph: changed}
	}
	return x
}

// Settled reports whether no DDL can have committed since r was read. If so, the statements that ran meanwhile used only the functions, views and
// triggers that r describes, and predictions from r hold.
func (r *Snapshot) Settled() bool { return r.Follows() && r.settled() }

// Follows reports whether the cached catalog r is kept up to date from the WAL, and its last refresh succeeded. If not, r may lack relations, such as
// those created on a direct connection, and a commit must read pg_locks to learn which tables it used.
func (r *Snapshot) Follows() bool { return r.settled != nil && !r.unread }

// Outdated reports whether the catalog may have changed since r was read, as after a failed refresh. It returns false for nil, and for the empty
// Snapshot with which a Cache starts.
func (r *Snapshot) Outdated() bool { return r != nil && (r.unread || r.version != nil && !r.current()) }

// Has reports whether the user has a function of that name.
func (r *Snapshot) Has(function string) bool {
	return slices.ContainsFunc(r.From(graph.Node{Kind: graph.Call, Name: function}), func(n graph.Node) bool { return n.OID >= firstUserOID })
}

// Of returns the possible effects of code, including those of the functions, views and triggers that it reaches.
func (r *Snapshot) Of(code statement.Code) graph.Facts {
	facts := graph.Own(&code)
	graph.Roots(&code, func(n graph.Node, likely bool) { facts = facts.And(r.At(n).As(likely)) })
	if r.unread {
		facts.Fired |= statement.Obscure
	}
	if slices.ContainsFunc(r.suspects, func(name string) bool { return slices.Contains(code.Calls, name) }) {
		facts.Direct |= statement.Unpreparable
	}
	return facts
}

// Risk returns the findings about whether code may collide, including those about the functions, views and triggers that it reaches.
func (r *Snapshot) Risk(code *statement.Code) graph.Risk {
	risk := r.OwnRisk(code, func(table string) graph.FreshKeys { return r.Reach(graph.Node{Kind: graph.Fill, Name: table}).Keys })
	graph.Roots(code, func(n graph.Node, _ bool) { risk |= r.Reach(n).Risk })
	if r.unread {
		risk |= graph.Unreadable
	}
	return risk
}

// Settings returns the sorted names of the settings that code is known to change for the session, directly or through what it calls.
func (r *Snapshot) Settings(code statement.Code) []string {
	names := slices.Clone(code.Settings)
	graph.Roots(&code, func(n graph.Node, _ bool) { names = append(names, r.Reach(n).Settings...) })
	slices.Sort(names)
	return slices.Compact(names)
}

// Unprepares reports whether reading or writing (as how says) the relation runs code that makes PREPARE TRANSACTION fail, such as a trigger that
// notifies. If that code writes other tables, their triggers do not count.
func (x *Index) Unprepares(oid uint32, how graph.Kind) bool {
	leads := func(to graph.Node) bool { return x.At(to).Direct&statement.Unpreparable != 0 }
	return slices.ContainsFunc(x.From(graph.Node{Kind: graph.Use, OID: oid}), leads) ||
		how == graph.Write && slices.ContainsFunc(x.From(graph.Node{Kind: graph.Write, OID: oid}), leads)
}

func (r *Snapshot) events() statement.Effects { return r.At(graph.Node{Kind: graph.Events}).All() }

// EventsSet reports whether an event trigger, such as one on login, may change a session's settings. If so, the gateway may not know the values to
// restore after an aborted commit.
func (r *Snapshot) EventsSet() bool { return r.events()&(statement.Sets|statement.Obscure) != 0 }
