package coordinator

import (
	"slices"

	"mtm"
)

// Standing is what the journal says of a transaction that was prepared in this node's PostgreSQL. Node.Start assumes that only mtmd ends such
// transactions; a caller that knows how PostgreSQL ended one can check that assumption against its Standing.
type Standing int

// These values say what the journal, as replayed at startup, knows of how this node has ended a prepared transaction.
const (
	// StandingClosed means that the journal allows either end: this node may have committed the prepared transaction, or rolled it back.
	StandingClosed Standing = iota
	// StandingUnheard means that the transaction is newer than all that the journal has from the node that ran it, so this node has
	// committed none of its changes.
	StandingUnheard
	StandingUndecided // StandingUndecided means that this node has not committed the transaction, and may have rolled it back.
	// StandingPresumed means that the transaction is undecided, and this node has not rolled it back. Node.Start treats it as
	// committed unless it is still prepared.
	StandingPresumed
	StandingCommitted
	StandingAborted
)

// Standing returns what the replayed journal says of transaction gid. It may be called only between Replay and Start, and changes nothing.
func (n *Node) Standing(gid mtm.GID) Standing {
	t := n.txns[gid]
	if g := n.groupOf(gid); t == nil && g != nil && n.isOwnGroup(g) {
		t = g
	}
	switch recovers := slices.ContainsFunc(n.pending, func(p pendingTxn) bool { return p.gid == gid }); {
	case t == nil && !n.inBase(gid) && gid.Seq > n.highest(gid.Origin):
		return StandingUnheard
	case t == nil && n.onlyInAbortedGroups(gid):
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

// onlyInAbortedGroups reports whether gid is an unfinished transaction of this node that was sent in groups, all of which were aborted.
func (n *Node) onlyInAbortedGroups(gid mtm.GID) bool {
	names := func(t *txn) bool { return n.isOwnGroup(t) && t.payload.Parts.Names(t.gid, gid) }
	return !n.finished(gid) && !n.isForgotten(gid) && n.groupOf(gid) == nil && len(sortedIf(n.txns, names)) > 0
}

// highest returns the highest sequence number of origin's transactions that the replayed journal knows of.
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

// Presumed lists the transactions and groups that Start(prepared) will treat as committed although the journal has no decision, because they are
// no longer prepared. A group of this node counts as prepared only while all its parts are. Call Presumed between Replay and Start.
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
