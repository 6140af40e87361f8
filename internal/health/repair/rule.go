package repair

import (
	"slices"

	"mtm"
)

// version is what a node has under one key: the hashes of its rows, ascending. A node without such a row has none.
type version []int64

// verdict is how the vote on a key ends.
type verdict int

const (
	decided    verdict = iota
	undecided          // no majority has the same version
	distrusted         // a majority has, but damage can explain that
)

// rule decides the votes on one table.
//
// Two disks do not garble a row in the same way, but they may lose the same row, or the same change of it. So a majority of doubted nodes
// removes no row, and overrules no node that is free of doubt. And that a damaged node lacks a row is no vote against such a node.
// Nor does a majority remove a row if each of its nodes has a stray one: those may be versions of one row, whose key has changed or does not exist.
type rule struct {
	configured mtm.NodeSet
	damaged    mtm.NodeSet // whose pages show damage
	doubted    mtm.NodeSet // those too
	straying   mtm.NodeSet // have a row that a majority lacks
	trusted    mtm.NodeID  // 0: nobody
}

// decide names a node whose version stands; 0 unless the verdict is decided. The nodes have voted for these versions.
func (r rule) decide(nodes []mtm.NodeID, versions []version, keyless bool) (mtm.NodeID, verdict) {
	voters, result := mtm.Nodes(nodes...), undecided
	for i, v := range versions {
		var alike mtm.NodeSet
		for k, other := range versions {
			if slices.Equal(v, other) {
				alike = alike.With(nodes[k])
			}
		}
		if !alike.IsMajorityOf(r.configured) {
			continue
		}
		if r.stands(alike, voters.Minus(alike), len(v) == 0, keyless) {
			return nodes[i], decided
		}
		result = distrusted
	}
	if voters.Minus(r.doubted).Has(r.trusted) {
		return r.trusted, decided
	}
	return 0, result
}

func (r rule) stands(majority, dissent mtm.NodeSet, absent, keyless bool) bool {
	sound, opposed := majority.Minus(r.doubted), dissent.Minus(r.doubted) != 0
	switch {
	case dissent == 0:
		return true
	case absent && r.straying.Contains(majority):
		return false
	case sound == 0:
		return !absent && !opposed
	case absent && keyless && opposed: // without a key's index, a node can lose the end of a table and show nothing
		return sound.IsMajorityOf(r.configured)
	case absent && opposed:
		return majority.Minus(r.damaged).IsMajorityOf(r.configured)
	}
	return true
}
