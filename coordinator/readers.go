package coordinator

import (
	"maps"

	"mtm"
)

// This file lets a member's readers wait for a commit, so that the writer need not. docs/design.md shows why reads stay fresh (S7).
//
//   - W1. A member without readers may vote with a pledge: it admits no reader until the transaction is finished there, or aborted.
//   - W2. The origin counts a member that has pledged, and has accepted the commit, like one that has finished the transaction.
//   - W3. Only the origin releases a member from a pledge, and only before the decision. The origin then ignores that pledge.
//   - W4. Pledges are not journaled. A restart assumes one for every prepared transaction that could have had one.

// ReaderWaits reports that a client's request is blocked, because this node has promised to admit no reader until it has finished another node's
// transaction (Node.Pledged). The driver repeats the event while the request waits.
type ReaderWaits struct{}

func (ReaderWaits) event() {}

// PledgePlant holds bugs that the simulator can inject, to check that it finds them. They break the rules for pledges: a member's promises to block
// its readers until it has finished a transaction.
type PledgePlant struct {
	// Forgotten is an injected bug: a restarted node admits readers although it may have promised to block them for a
	// prepared transaction (breaks W4).
	Forgotten bool
	// KeptCount is an injected bug: a transaction's origin relies on a member's promise to block readers after releasing the
	// member from it (breaks W3).
	KeptCount bool
	// Unaccepted is an injected bug: a transaction's origin relies on a member's promise to block readers although that member has not
	// accepted the commit (breaks W2).
	Unaccepted bool
}

// pledges is the origin's record of which members have promised to block their readers until they have finished one transaction.
type pledges struct {
	given mtm.NodeSet
	// freed are the members that were released from their promise to block readers for the transaction. None is ever removed from the set, because
	// the vote that carries the promise may arrive after the release.
	freed mtm.NodeSet
}

// Pledged reports whether this node has promised to block readers for an unfinished transaction, whose commit the origin may already have
// acknowledged. No reader may begin while Pledged is true. It becomes true only in Start, and by an Applied event with NoReaders.
func (n *Node) Pledged() bool {
	maps.DeleteFunc(n.pledged, func(gid mtm.GID, t *txn) bool { return n.txns[gid] != t || t.outcome == aborted })
	return len(n.pledged) > 0
}

// pledgeable reports whether this node may promise to block readers for t, so that the origin need not wait for t's commit here. t must be of
// another node, and only change or lock rows. Blocking readers is not enough for other transactions: DDL also affects logins, for example.
func (n *Node) pledgeable(t *txn) bool {
	return n.m != nil && t.gid.Origin != n.cfg.ID && t.journaled && t.payload.Flags&^(mtm.PayloadOneTrip|mtm.PayloadWaitLocal) == 0
}

// pledge promises to block readers until t, which has just been prepared here, is finished (W1). It gives no pledge while a transaction that t
// may have seen is neither decided nor accepted here: a forced quorum could otherwise keep the acknowledged t, and lose what t saw.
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

// assumePledges blocks readers after a restart until each prepared transaction of another node that only changes or locks rows is finished. The
// earlier process may have promised that to the transaction's origin (a pledge), and pledges are not journaled (W4).
func (n *Node) assumePledges(prepared []mtm.GID) {
	for _, gid := range prepared {
		if t := n.txns[gid]; t != nil && n.pledgeable(t) && !n.cfg.Plant.Pledge.Forgotten {
			n.pledged[gid] = t
		}
	}
}

// voteYes tells the origin that t is prepared here, and whether this node blocks readers until t is finished.
func (n *Node) voteYes(t *txn) {
	n.send(t.gid.Origin, mtm.Vote{GID: t.gid, Pledge: n.pledged[t.gid] == t})
}

// recallPatience is how long a member that blocks readers for a transaction waits for its origin to lift that duty or announce the outcome, in
// multiples of Config.ResolveAfter. The member then starts to decide the transaction by Paxos itself.
const recallPatience = 5

// recallPledges asks the origins of undecided transactions to release this node from its promises to block readers for them, so that a blocked
// reader need not wait for a slow third node. If an origin does not answer in time, this node starts to decide its transaction by Paxos.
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

// mayFollow reports whether t may be the next transaction of the client that committed gid. That client may have been answered before gid is
// finished here, because this node promised to block readers meanwhile. Such a t should wait for gid before it is applied: it would often miss a row
// of gid, and gid is about to finish.
func (n *Node) mayFollow(t *txn, gid mtm.GID) bool {
	return n.pledged[gid] != nil && t.payload.Parts.Len() <= 1
}

// onRecall releases a member from its promise to block readers for an undecided transaction of this node (W3). That needs no journal record, since a
// restart leaves no client to answer. There is no release for a transaction of an earlier process, because its client may have been answered.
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

// showing returns the nodes on which no read can miss the outcome of this node's transaction t: those that have finished t, and those that block
// readers for t and have accepted its commit (W2). The acceptance is required because a forced quorum keeps a commit only on that evidence.
func (n *Node) showing(t *txn) mtm.NodeSet {
	c := t.coord
	// Count only the nodes that have finished t. If this node has proposed to abort t (withdrawn), what a member has accepted may be that abort.
	if t.outcome != committed || c.withdrawn {
		return c.done
	}
	bound := c.pledges.given.Minus(c.pledges.freed)
	if !n.cfg.Plant.Pledge.Unaccepted {
		bound = bound.Intersect(c.accepts)
	}
	return c.done.Union(bound)
}

// shownByAll reports whether every read on every member sees the commit of this node's transaction t, or of t's group.
func (n *Node) shownByAll(t *txn) bool {
	t = t.unit()
	return t.coord != nil && t.outcome == committed && n.showing(t).Contains(n.holdersOf(t))
}
