package coordinator

import (
	"slices"

	"mtm/internal/mtm"
)

// Standing is what mtmd's journal says of how this node has ended a prepared transaction: committed, aborted, not yet, or unknown. Node.Start
// assumes that only mtmd ends such transactions. A caller that has read from the WAL how one ended can compare the two, to detect a COMMIT or
// ROLLBACK PREPARED that was run by hand.
type Standing int

// These values say what the journal, as replayed at startup, knows of how this node has ended a prepared transaction.
const (
	// StandingClosed means that the journal cannot tell whether this node has committed the prepared transaction or rolled it back, for example
	// because the transaction is long finished. Startup then cannot check whether somebody ended it by hand.
	StandingClosed Standing = iota
	// StandingUnheard means that the transaction is newer than any that this node's journal has from its origin. mtmd has therefore committed none of
	// its changes here, so a commit of them in the WAL was made by hand.
	StandingUnheard
	// StandingUndecided means that the journal has no outcome for the prepared transaction, so a commit in the WAL was made by hand. A rollback may be
	// mtmd's own, which need not be journaled first unless this node's vote is.
	StandingUndecided
	// StandingPresumed means that the journal has this node's vote for the prepared transaction, but no outcome. After such a vote, mtmd journals an
	// abort before the rollback. So if the transaction is no longer prepared at startup, it is presumed committed.
	StandingPresumed
	StandingCommitted
	StandingAborted
)

// Standing returns whether, by the replayed journal, this node has committed transaction gid, aborted it, or not decided it, so that startup can
// detect one that was ended by hand. It may be called only between Replay and Start, and changes nothing.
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

// onlyInAbortedGroups reports whether gid, an unfinished transaction of this node, counts as aborted at startup because all its attempts were. Each
// attempt is a group with an outcome of its own.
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

// Presumed lists the transactions that Start will treat as committed although the journal has no decision, given those that PostgreSQL still holds
// prepared. They are no longer prepared, and an abort would have been journaled before the rollback. A group of this node counts as prepared only
// while all its parts are. Call Presumed between Replay and Start.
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
