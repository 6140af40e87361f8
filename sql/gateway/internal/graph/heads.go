package graph

import (
	"math/bits"

	"mtm/internal/contract/seqhead"
)

// fewHeads is how many heads a database may have for code with computed names to ask for all of them.
const fewHeads = 64

// Heads lists sequences that have a head by their schemas, whose names are as statement.CodeName gives them.
type Heads map[string][]seqhead.Head

func (g *Graph) headsAmong(oids []uint32) (heads Heads) {
	for _, oid := range oids {
		if o := g.Object(oid); o != nil && o.Traits&Head != 0 {
			if heads == nil {
				heads = Heads{}
			}
			heads[o.Home] = append(heads[o.Home], seqhead.Head{Sequence: oid, File: o.File, Parked: o.Traits&Parked != 0})
		}
	}
	return heads
}

// FewHeads returns all heads of the database, or none if they are many. It visits every object.
func (g *Graph) FewHeads() Heads {
	if g.count[bits.TrailingZeros(uint(Head))] > fewHeads {
		return nil
	}
	var oids []uint32
	for _, part := range g.objects.parts {
		for oid := range part {
			oids = append(oids, oid)
		}
	}
	return g.headsAmong(oids)
}
