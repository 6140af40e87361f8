package faults

import (
	"slices"
	"time"

	"mtm/internal/mtm"
)

// scope is what a fault strikes.
type scope int

const (
	ofSeveral scope = iota // nodes, so that no majority is healthy
	ofNode
	ofLink
	ofReferee
	ofNobody
)

// Health says which nodes S11 protects. It follows from the faults alone, never from the cluster's reaction.
//
// A part is a node, a link or the referee. It is sick from just before its first fault, and Mend does not change that.
// A sick link costs one vote, but either end may be the one that is excluded.
type Health struct {
	voters int
	sick   []sickPart // in order of time
}

type sickPart struct {
	nodes mtm.NodeSet // none: the referee
	since time.Time
}

// Protects reports whether a node, its links and a majority were healthy at that time.
func (h Health) Protects(id int, at time.Time) bool {
	for i, p := range h.sick {
		if !at.Before(p.since) && (p.nodes.Has(mtm.NodeID(id)) || 2*(i+1) >= h.voters) {
			return false
		}
	}
	return true
}

// strike notes a fault of the part that these nodes make up.
func (h *Health) strike(ids ...int) {
	var nodes mtm.NodeSet
	for _, id := range ids {
		nodes = nodes.With(mtm.NodeID(id))
	}
	if !slices.ContainsFunc(h.sick, func(p sickPart) bool { return p.nodes == nodes }) {
		h.sick = append(h.sick, sickPart{nodes, time.Now()})
	}
}

// Health covers the faults since the last call of Recovered.
func (in *Injector) Health() Health { return in.health }

// Recovered declares all parts healthy. Call it when all nodes commit again after Mend.
func (in *Injector) Recovered() { in.health.sick = nil }
