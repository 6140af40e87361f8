// Package graph tells what code may do, directly or through the functions, views, triggers and types that it reaches. It is pure.
//
// A node is an object or a name, and has the facts of all that it leads to. A name leads to every object that has it, whatever its schema
// and arguments, so answers err towards too much. What cannot be read is statement.Obscure, which must be taken for anything.
package graph

import (
	"slices"

	"mtm/sql/statement"
)

// Kind says what a Node is, and how it comes to run code.
type Kind byte

// The kinds.
const (
	Call     Kind = 'f' // a function
	Use      Kind = 'u' // a relation that is read: its query, its policies, the types of its columns
	Write    Kind = 'w' // one that is changed: also its triggers, rules, defaults and checks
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

// Facts are what code may do.
type Facts struct {
	Direct   statement.Effects // by the functions that it calls and the relations that it reads
	Fired    statement.Effects // by what its writes may fire, and by names that may be mere columns
	Commands statement.Commands
	Refused  bool // it may call a built-in function that a read-only transaction refuses
}

// All are its effects of both sorts.
func (f Facts) All() statement.Effects { return f.Direct | f.Fired }

// May reports whether it may have one of those effects. Obscure code may have any.
func (f Facts) May(e statement.Effects) bool { return f.All()&(e|statement.Obscure) != 0 }

// Runs is May for commands.
func (f Facts) Runs(c statement.Commands) bool { return f.Commands&c != 0 || f.May(0) }

// LosesWrites reports whether a read-only transaction may not tell that the code wanted to write: a handler may trap the error, and
// PostgreSQL 15 raises none for large objects.
func (f Facts) LosesWrites() bool {
	return f.May(statement.WritesLarge) || f.May(statement.Undoes) && (f.Refused || f.May(statement.Writes))
}

// And are the facts of both.
func (f Facts) And(o Facts) Facts {
	return Facts{f.Direct | o.Direct, f.Fired | o.Fired, f.Commands | o.Commands, f.Refused || o.Refused}
}

func (f Facts) fired() Facts { return Facts{0, f.All(), f.Commands, f.Refused} }

// Graph is built with Link, Mark and Define, in any order. Once shared, it must not change. The zero value knows nothing, and can only be asked.
type Graph struct {
	facts       map[Node]Facts
	uses, users map[Node][]Node
	settings    map[Node][]string
}

// New returns an empty Graph.
func New() *Graph {
	return &Graph{facts: map[Node]Facts{}, uses: map[Node][]Node{}, users: map[Node][]Node{}, settings: map[Node][]string{}}
}

// Link notes that from may run to.
func (g *Graph) Link(from, to Node) {
	g.uses[from], g.users[to] = append(g.uses[from], to), append(g.users[to], from)
	g.Mark(from, g.facts[to])
}

// Mark adds facts to n, and to all that lead to it.
func (g *Graph) Mark(n Node, facts Facts) {
	if n.Kind == Write || n.Name == statement.AnyName {
		facts = facts.fired()
	} else if n.Kind == Anywhere { // a plain write is left to the guard, or every read would need a block
		facts.Direct, facts.Fired = facts.Direct&^statement.Writes, facts.All()
	}
	if old := g.facts[n]; old.And(facts) != old {
		g.facts[n] = old.And(facts)
		for _, user := range g.users[n] {
			g.Mark(user, facts)
		}
	}
}

// Define notes that n runs code.
func (g *Graph) Define(n Node, code statement.Code) {
	g.settings[n] = append(g.settings[n], code.Settings...)
	g.Mark(n, Facts{Direct: code.Effects, Commands: code.Commands})
	named(code, func(to Node, _ bool) { g.Link(n, to) })
}

// named visits the nodes that code names. likely: the name stands where it runs that node.
func named(code statement.Code, visit func(n Node, likely bool)) {
	each := func(kind Kind, names []string, likely bool) {
		for _, name := range names {
			visit(Node{Kind: kind, Name: name}, likely)
		}
	}
	each(Call, code.Calls, true)
	each(Use, code.Calls, false) // a cast, or a table with a list of columns
	each(Use, code.Names, true)
	each(Use, code.Targets, false)
	each(Write, code.Written, true)
	each(Field, code.Fields, true)
	visit(Node{Kind: Anywhere}, true)
}

// At are the facts of n.
func (g *Graph) At(n Node) Facts { return g.facts[n] }

// Of are the facts of code.
func (g *Graph) Of(code statement.Code) Facts {
	all := Facts{Direct: code.Effects, Commands: code.Commands}
	named(code, func(n Node, likely bool) {
		if facts, ok := g.facts[n]; ok && likely {
			all = all.And(facts)
		} else if ok {
			all = all.And(facts.fired())
		}
	})
	return all
}

// Settings are those that code is known to change for its session, sorted.
func (g *Graph) Settings(code statement.Code) []string {
	names, seen := slices.Clone(code.Settings), map[Node]bool{}
	var visit func(Node, bool)
	visit = func(n Node, _ bool) {
		if !seen[n] && g.facts[n].All()&statement.Sets != 0 {
			seen[n], names = true, append(names, g.settings[n]...)
			for _, to := range g.uses[n] {
				visit(to, true)
			}
		}
	}
	named(code, visit)
	slices.Sort(names)
	return slices.Compact(names)
}
