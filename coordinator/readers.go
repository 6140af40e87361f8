package coordinator

import (
	"maps"

	"mtm"
)

// This file lets a member's readers wait for a commit, so that the writer need not. The argument for S7 is in docs/design.md.
//
//   - W1. A member without readers may vote with a pledge: it lets none in until the transaction is finished there, or aborted.
//   - W2. The origin counts a member that has pledged, and has accepted the commit, like one that has finished.
//   - W3. A member is freed of a pledge only by the origin, and only before the decision. The origin then counts it no more.
//   - W4. Pledges are not journaled. A restart assumes one for all that is prepared and could have had one.

// ReaderWaits says that a reader waits until Pledged is false. It is repeated while that lasts.
type ReaderWaits struct{}

func (ReaderWaits) event() {}

// PledgePlant names faults that the simulator must be able to find.
type PledgePlant struct {
	Forgotten  bool // a restart assumes no pledge (W4)
	KeptCount  bool // the origin counts a member that it has freed (W3)
	Unaccepted bool // … or one that has not accepted (W2)
}

// pledges is what the origin knows of those for one transaction.
type pledges struct {
	given mtm.NodeSet
	freed mtm.NodeSet // for good: a vote may come late
}

// Pledged reports whether this node may lack a commit that was acknowledged. No reader may begin while it does.
// It becomes true only in Start, and by an Applied with NoReaders.
func (n *Node) Pledged() bool {
	maps.DeleteFunc(n.pledged, func(gid mtm.GID, t *txn) bool { return n.txns[gid] != t || t.outcome == aborted })
	return len(n.pledged) > 0
}

// pledgeable reports whether t is of another node, and only changes or locks rows. More than readers depend on the others: logins on
// DDL, for one.
func (n *Node) pledgeable(t *txn) bool {
	return n.m != nil && t.gid.Origin != n.cfg.ID && t.journaled && t.payload.Flags&^(mtm.PayloadOneTrip|mtm.PayloadWaitLocal) == 0
}

// pledge is W1, for a transaction that has just been prepared. What it has seen must be as certain here, or a forced quorum could keep
// an acknowledged commit without that.
func (n *Node) pledge(t *txn) {
	for gid := range t.waitsFor {
		if u := n.txns[gid]; u != nil && u.outcome == undecided && !u.voted && !u.acceptVal {
			return
		}
	}
	if n.pledgeable(t) && !t.recovered && n.able.pledges.Has(t.gid.Origin) {
		n.pledged[t.gid] = t
	}
}

// assumePledges is W4.
func (n *Node) assumePledges(prepared []mtm.GID) {
	for _, gid := range prepared {
		if t := n.txns[gid]; t != nil && n.pledgeable(t) && !n.cfg.Plant.Pledge.Forgotten {
			n.pledged[gid] = t
		}
	}
}

// voteYes tells the origin that t is prepared here.
func (n *Node) voteYes(t *txn) {
	n.send(t.gid.Origin, mtm.Vote{GID: t.gid, Pledge: n.pledged[t.gid] == t})
}

// recallPatience is after how many times Config.ResolveAfter an origin is given up that neither frees nor tells its decision.
const recallPatience = 5

// recallPledges asks to be freed of what is undecided: that may wait for a third node. If the origin itself stalls, the resolver decides.
func (n *Node) recallPledges() {
	for _, t := range sortedIf(n.pledged, func(t *txn) bool { return t.outcome == undecided && n.able.pledges.Has(t.gid.Origin) }) {
		n.sendSoon(true, t.gid.Origin, mtm.Recall{GID: t.gid})
		if t.recallEnd == 0 {
			t.recallEnd = n.now + recallPatience*n.resolveAfter()
		} else if n.now >= t.recallEnd && !t.orphan && !t.learned {
			n.makeOrphan(t)
		}
	}
}

// mayFollow reports whether t may be the next transaction of a client that was answered on the pledge for gid. It would often miss
// a row if it were applied early, and that commit is about to end.
func (n *Node) mayFollow(t *txn, gid mtm.GID) bool {
	return n.pledged[gid] != nil && t.payload.Parts.Len() <= 1
}

// onRecall is W3. It needs no record, since a restart has no client to answer. An earlier incarnation may have answered one.
func (n *Node) onRecall(from mtm.NodeID, r mtm.Recall) {
	t := n.txns[r.GID]
	if t == nil || t.coord == nil || !t.coord.permitted || t.outcome != undecided {
		return
	}
	if !n.cfg.Plant.Pledge.KeptCount {
		t.coord.pledges.freed = t.coord.pledges.freed.With(from)
	}
	n.sendSoon(true, from, mtm.Recalled(r))
}

func (n *Node) onRecalled(from mtm.NodeID, r mtm.Recalled) {
	if from == r.GID.Origin {
		delete(n.pledged, r.GID)
	}
}

// showing are the nodes on which no read can miss the outcome of an own transaction (W2). The acceptance is for a forced quorum, which
// keeps a commit only on that evidence.
func (n *Node) showing(t *txn) mtm.NodeSet {
	c := t.coord
	if t.outcome != committed || c.withdrawn { // what was accepted of a withdrawn one may be its abort
		return c.done
	}
	bound := c.pledges.given.Minus(c.pledges.freed)
	if !n.cfg.Plant.Pledge.Unaccepted {
		bound = bound.Intersect(c.accepts)
	}
	return c.done.Union(bound)
}

// shownByAll reports whether every read on every member sees the commit of an own transaction, or of its group.
func (n *Node) shownByAll(t *txn) bool {
	t = t.unit()
	return t.coord != nil && t.outcome == committed && n.showing(t).Contains(n.holdersOf(t))
}
