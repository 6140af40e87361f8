// Package majority decides which version of a row or a definition stands. The scrub blames a node by it, the nodes vote by it in a repair,
// and mtmctl foretells their vote by it.
package majority

import (
	"slices"

	"mtm/internal/mtm"
)

// Version is what a node has under one key: the hashes of its rows, ascending. A node without such a row has none.
type Version = []int64

// Holders are those of the nodes whose version a majority of the configured nodes has; none if no version has a majority. A configured node
// that does not vote counts against every version.
func Holders[V any](configured mtm.NodeSet, nodes []mtm.NodeID, versions []V, equal func(a, b V) bool) mtm.NodeSet {
	for _, v := range versions {
		var alike mtm.NodeSet
		for i, other := range versions {
			if equal(v, other) {
				alike = alike.With(nodes[i])
			}
		}
		if alike.IsMajorityOf(configured) {
			return alike
		}
	}
	return 0
}

// Verdict is how the vote on a key ends.
type Verdict int

// The verdicts.
const (
	Decided    Verdict = iota
	Undecided          // no majority has the same version
	Distrusted         // a majority has, but damage can explain that
)

// Rule decides the votes on one table.
//
// Two disks do not garble a row in the same way, but they may lose the same row, or the same change of it. So a majority of doubted nodes
// removes no row, and overrules no node that is free of doubt. And that a damaged node lacks a row is no vote against such a node.
// Nor does a majority remove a row if each of its nodes has a stray one: those may be versions of one row, whose key has changed or does not exist.
type Rule struct {
	Configured mtm.NodeSet
	Damaged    mtm.NodeSet // whose pages show damage
	Doubted    mtm.NodeSet // those too, and the nodes that lack rows which a majority has
	Straying   mtm.NodeSet // have a row that a majority lacks
	Trusted    mtm.NodeID  // decides the rows that no majority decides; 0: nobody
	Winner     mtm.NodeID  // decides all rows, whatever the others have; 0: nobody
}

// Decide names a node whose version stands; 0 unless the verdict is decided. The nodes have voted for these versions.
func (r Rule) Decide(nodes []mtm.NodeID, versions []Version, keyless bool) (mtm.NodeID, Verdict) {
	voters, result := mtm.Nodes(nodes...), Undecided
	if voters.Has(r.Winner) {
		return r.Winner, Decided
	} else if r.Winner != 0 {
		return 0, Undecided
	}
	if alike := Holders(r.Configured, nodes, versions, slices.Equal); alike != 0 {
		first := slices.IndexFunc(nodes, alike.Has)
		if r.stands(alike, voters.Minus(alike), len(versions[first]) == 0, keyless) {
			return nodes[first], Decided
		}
		result = Distrusted
	}
	if voters.Minus(r.Doubted).Has(r.Trusted) {
		return r.Trusted, Decided
	}
	return 0, result
}

func (r Rule) stands(majority, dissent mtm.NodeSet, absent, keyless bool) bool {
	sound, opposed := majority.Minus(r.Doubted), dissent.Minus(r.Doubted) != 0
	switch {
	case dissent == 0:
		return true
	case absent && r.Straying.Contains(majority):
		return false
	case sound == 0:
		return !absent && !opposed
	case absent && keyless && opposed: // without a key's index, a node can lose the end of a table and show nothing
		return sound.IsMajorityOf(r.Configured)
	case absent && opposed:
		return majority.Minus(r.Damaged).IsMajorityOf(r.Configured)
	}
	return true
}
