package coordinator

import (
	"slices"

	"mtm"
)

// Standing is what the journal says of a transaction that this node's PostgreSQL has had prepared. Start relies on nobody else having ended
// it; a caller that knows how PostgreSQL ended it can check that.
type Standing int

// The standings.
const (
	StandingClosed    Standing = iota // this node may have ended it either way
	StandingUnheard                   // its number is above all of its origin in the journal, so this node has committed no change of it
	StandingUndecided                 // this node has not committed it, and may have rolled it back
	StandingPresumed                  // undecided, and not rolled back by this node: Start takes it for committed unless it is prepared
	StandingCommitted
	StandingAborted
)

// Standing is valid between Replay and Start. It changes nothing.
func (n *Node) Standing(gid mtm.GID) Standing {
	t := n.txns[gid]
	if g := n.groupOf(gid); t == nil && g != nil && n.isOwnGroup(g) {
		t = g
	}
	switch recovers := slices.ContainsFunc(n.pending, func(p pendingTxn) bool { return p.gid == gid }); {
	case t == nil && !n.inBase(gid) && gid.Seq > n.highest(gid.Origin):
		return StandingUnheard
	case t == nil && n.wasWaiting(gid):
		return StandingAborted
	case t == nil || recovers || n.finished(gid) || t.payload.Has(mtm.PayloadEmpty) || t.open:
		return StandingClosed
	case t.outcome == aborted:
		return StandingAborted
	case !t.journaled:
		return StandingClosed
	case t.outcome == committed:
		return StandingCommitted
	case t.tellsItself(n.cfg.ID):
		return StandingPresumed
	}
	return StandingUndecided
}

// wasWaiting reports whether gid is a part of this node that has been in aborted groups only.
func (n *Node) wasWaiting(gid mtm.GID) bool {
	names := func(t *txn) bool { return n.isOwnGroup(t) && t.payload.Parts.Names(t.gid, gid) }
	return !n.finished(gid) && !n.isForgotten(gid) && n.groupOf(gid) == nil && len(sortedIf(n.txns, names)) > 0
}

// highest is the highest number of origin's transactions that the replayed journal knows of.
func (n *Node) highest(origin mtm.NodeID) uint64 {
	seq := n.forgotten[origin]
	if have := n.have[origin]; len(have) > 0 {
		seq = max(seq, have[len(have)-1].Last)
	}
	for gid := range n.txns {
		if gid.Origin == origin {
			seq = max(seq, gid.Seq)
		}
	}
	for _, p := range n.pending {
		if p.gid.Origin == origin {
			seq = max(seq, p.gid.Seq)
		}
	}
	return seq
}

// Presumed lists, between Replay and Start, the transactions and groups that Start(prepared) will take for committed without a record of that.
// A group of this node is prepared as long as all its parts are.
func (n *Node) Presumed(prepared []mtm.GID) (gids []mtm.GID) {
	ended := func(gid mtm.GID) bool { return !slices.Contains(prepared, gid) }
	for _, t := range sorted(n.txns) {
		names := []mtm.GID{t.gid}
		if n.isOwnGroup(t) {
			names = t.payload.Parts.Of(t.gid)
		}
		if n.Standing(t.gid) == StandingPresumed && slices.ContainsFunc(names, ended) {
			gids = append(gids, t.gid)
		}
	}
	return gids
}
