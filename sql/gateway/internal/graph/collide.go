package graph

import (
	"slices"

	"mtm/sql/statement"
)

// Two transactions collide if one needs a row that the other has changed or locked, or if both insert one key. A column is fresh if its default
// gives a value that no other transaction gets: that of a sequence, or a random UUID. An insert that leaves a fresh column of each key to its
// default cannot collide by those keys.

// Risk is a set of findings about code, from which follows whether it may collide with a transaction on another node.
type Risk uint8

// The findings.
const (
	Collides    Risk = 1 << iota // it may change or lock a replicated row or a large object, or insert a key that is not fresh
	Uncataloged                  // it writes a relation that the graph lacks, such as a temporary table
	Modifies                     // it writes some relation
	Unreadable                   // it runs code that is statement.Obscure
	Inserts                      // it may insert a key that is not fresh
	Locks                        // it collides by a locking clause
)

// Table says how the rows of one table can collide. Columns have their names in the catalog.
type Table struct {
	Unreplicated bool // it is unlogged or temporary
	// Keys has, for each unique index or exclusion constraint, the columns in which two rows must be equal to violate it. It has none of them if
	// a trigger may set them.
	Keys  [][]string
	Fresh []string
}

// FreshKeys has the fresh columns, as statement.CodeName gives them, of each key that an insert must satisfy.
type FreshKeys [][]string

// admit reports whether an insert that supplies these columns leaves a fresh one of each key to its default.
func (keys FreshKeys) admit(supplied []string) bool {
	omitted := func(column string) bool { return !slices.Contains(supplied, column) }
	return len(keys) == 0 || omitted(statement.AnyName) && !slices.ContainsFunc(keys, func(key []string) bool { return !slices.ContainsFunc(key, omitted) })
}

// OwnRisk returns the findings about code itself, without those about what it names. keysOf returns Reach.Keys for a table's name.
func (g *Graph) OwnRisk(code *statement.Code, keysOf func(table string) FreshKeys) (risk Risk) {
	if code.Effects&statement.Obscure != 0 {
		risk = Unreadable
		if code.Effects&statement.Writes != 0 { // a volatile routine
			risk |= Collides
		}
	}
	for _, table := range code.Changed {
		risk |= g.riskOfTarget(table)
	}
	if len(code.Changed) > 0 && Mentions(code, "merge") { // its inserts are not read
		risk |= Inserts
	}
	for _, insert := range code.Inserts {
		if risk |= g.riskOfTarget(insert.Table); risk&Inserts == 0 && !keysOf(insert.Table).admit(insert.Columns) {
			risk |= Collides | Inserts
		}
	}
	if code.Has(statement.HasClause) || code.Effects&statement.LocksRows != 0 {
		risk |= Collides | Locks
	}
	return risk
}

// riskOfTarget returns what follows from the mere name of a relation that is written.
func (g *Graph) riskOfTarget(name string) Risk {
	switch {
	case name == statement.AnyName:
		return Modifies | Collides
	case slices.ContainsFunc(g.links.get(Node{Kind: Use, Name: name}), func(l link) bool { return l.to.Kind == Use }):
		return Modifies
	}
	return Modifies | Uncataloged
}

// riskOfAccess returns what follows from the access n to one relation. The keys of an insert are left to OwnRisk, which knows its columns. A
// write that is stored as a parse tree, as that of a view or a rule is, counts as a Change.
func (g *Graph) riskOfAccess(n Node) Risk {
	locksParent := func(l link) bool { return l.to.Kind == Scan && g.replicated(l.to.OID) } // only a foreign key has such an edge
	switch {
	case n.Kind == Change && g.replicated(n.OID), n.Kind == Write && slices.ContainsFunc(g.links.get(n), locksParent):
		return Modifies | Collides
	case n.Kind == Write:
		return Modifies
	}
	return 0
}

func (g *Graph) table(oid uint32) *Table {
	if o := g.Object(oid); o != nil {
		return o.Table
	}
	return nil
}

func (g *Graph) replicated(relation uint32) bool {
	table := g.table(relation)
	return table == nil || !table.Unreplicated
}

// freshKeys returns the keys of all tables with that name, and of their partitions. A partition's rows get the defaults of the named table.
func (g *Graph) freshKeys(name string) (keys FreshKeys) {
	for _, named := range g.links.get(Node{Kind: Use, Name: name}) {
		target := g.table(named.to.OID)
		if target == nil {
			continue
		}
		for todo, seen := []Node{named.to}, map[uint32]bool{}; len(todo) > 0; todo = todo[1:] {
			oid := todo[0].OID
			if seen[oid] {
				continue
			}
			seen[oid], todo = true, append(todo, g.From(Node{Kind: Heirs, OID: oid})...)
			if table := g.table(oid); table != nil && !table.Unreplicated {
				keys = keys.with(table.Keys, target.Fresh)
			}
		}
	}
	slices.SortFunc(keys, slices.Compare)
	return keys
}

// with adds the fresh columns of more keys. Partitions and tenants repeat the same ones, which are kept once.
func (keys FreshKeys) with(more [][]string, fresh []string) FreshKeys {
	for _, key := range more {
		var columns []string
		for _, column := range key {
			if slices.Contains(fresh, column) {
				columns = append(columns, statement.CodeName(column))
			}
		}
		if !slices.ContainsFunc(keys, func(known []string) bool { return slices.Equal(known, columns) }) {
			keys = append(keys, columns)
		}
	}
	return keys
}

// createsLarge lists the functions that write only a large object of their own making.
var createsLarge = []string{"lo_creat", "lo_create", "lo_from_bytea", "lo_import"}

// changesLarge reports whether f, whose body is code, may itself change a large object that exists. Routines do so by calling such a function.
func (f Function) changesLarge(code *statement.Code) bool {
	return f.Compiled() && code.Effects&statement.WritesLarge != 0 && !slices.Contains(createsLarge, f.Name)
}
