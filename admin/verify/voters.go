package verify

import (
	"slices"

	"mtm/admin/majority"
	"mtm/internal/mtm"
)

// Voters tells which nodes of a cluster a Result speaks against.
type Voters struct {
	IDs        []mtm.NodeID // in the order of Result.Nodes
	Configured mtm.NodeSet  // the nodes of which a majority counts, also those that are not compared
}

// All are the nodes that are compared.
func (v Voters) All() mtm.NodeSet { return mtm.Nodes(v.IDs...) }

// Outvoted are the nodes that a majority contradicts in one of the differences. split: another one has no majority. An undecided difference
// counts for nothing.
func (v Voters) Outvoted(differences ...Difference) (nodes mtm.NodeSet, split bool) {
	for _, d := range differences {
		switch right := v.holders(d); {
		case d.Undecided:
		case right == 0:
			split = true
		default:
			nodes = nodes.Union(v.All().Minus(right))
		}
	}
	return nodes, split
}

func (v Voters) holders(d Difference) mtm.NodeSet {
	return majority.Holders(v.Configured, v.IDs, d.On, func(a, b string) bool { return a == b })
}

// Unlike are the nodes that differ from node id in one of the differences that are decided.
func (v Voters) Unlike(id mtm.NodeID, differences ...Difference) mtm.NodeSet {
	at := slices.Index(v.IDs, id)
	return v.those(func(i int) bool {
		return slices.ContainsFunc(differences, func(d Difference) bool { return !d.Undecided && d.On[i] != d.On[at] })
	})
}

// Faulty are the nodes on which f was found.
func (v Voters) Faulty(f Finding) mtm.NodeSet {
	return v.those(func(i int) bool { return f.On[i] != "" })
}

func (v Voters) those(are func(i int) bool) (nodes mtm.NodeSet) {
	for i, id := range v.IDs {
		if are(i) {
			nodes = nodes.With(id)
		}
	}
	return nodes
}

// Outvoted reports, for each node, whether it lacks what more than half of so many nodes have. It is nil if they have nothing in common.
func (d Difference) Outvoted(nodes int) (outvoted []bool) {
	var numbered Voters
	for i := range max(nodes, len(d.On)) {
		numbered.IDs = append(numbered.IDs, mtm.NodeID(i+1))
	}
	numbered.Configured = mtm.Nodes(numbered.IDs[:nodes]...)
	if right := numbered.holders(d); right != 0 {
		for _, id := range numbered.IDs[:len(d.On)] {
			outvoted = append(outvoted, !right.Contains(mtm.Nodes(id)))
		}
	}
	return outvoted
}
