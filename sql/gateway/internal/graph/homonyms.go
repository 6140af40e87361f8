package graph

import (
	"slices"
	"strings"
	"unicode"
)

// With a schema for each tenant, the name of a table leads to the sequences of all tenants. Written without a schema, it means a table on the
// session's search_path. So the sequences that lie in their tables' schemas can be given by name, for PostgreSQL to look up on that path.

// manyHomonyms is how many tables must share a name for that to pay, and how many names of sequences there may be.
const manyHomonyms = 16

// Draws lists sequences from which code may take values.
type Draws struct {
	// Names are those of sequences in any schema on the session's search_path. None has a cache.
	Names []string
	OIDs  []uint32
}

// bareDraws returns the sequences that a write to the tables of name n may use, if n has no schema. It returns nil unless the tables are many.
func (g *Graph) bareDraws(n Node) *Draws {
	named := g.links.get(n.stored())
	if n.Kind != Fill || n.OID != 0 || len(named) < manyHomonyms {
		return nil
	}
	var names []string
	w := walker{Graph: g, found: &Reach{Relations: map[Kind][]uint32{}}, seen: map[Node]way{}}
	for _, l := range named {
		if l.to.Kind != Use {
			continue
		}
		table := Node{Kind: Fill, OID: l.to.OID} // it is not marked as seen, so code that writes it by itself leads to all its sequences
		w.relation(table, fired)
		for _, used := range g.links.get(table) {
			if o := g.Object(used.to.OID); used.to.Kind == Use && o.isSequenceBeside(g.Object(table.OID)) {
				names = append(names, o.Name)
			} else {
				w.visit(used.to, fired)
			}
		}
	}
	if names = sorted(names); len(names) > manyHomonyms {
		return nil
	}
	w.drain()
	return &Draws{Names: names, OIDs: sorted(w.found.Sequences)}
}

// isSequenceBeside reports whether o is a plain sequence in the schema of table, with a name that every client encoding has. Either may be nil.
func (o *Object) isSequenceBeside(table *Object) bool {
	return o != nil && table != nil && o.Traits&^(Irregular|Head|Parked) == Sequence && o.Schema == table.Schema &&
		!strings.ContainsFunc(o.Name, func(r rune) bool { return r > unicode.MaxASCII })
}

// Add returns the union of d and more.
func (d Draws) Add(more Draws) Draws {
	return Draws{sorted(slices.Concat(d.Names, more.Names)), sorted(slices.Concat(d.OIDs, more.OIDs))}
}
