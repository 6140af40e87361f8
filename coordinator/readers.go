package coordinator

import (
	"maps"

	"mtm/internal/mtm"
)

// Every read must see all acknowledged commits (S7). So either the committing client waits for each member's COMMIT PREPARED, or that member's
// readers wait for it. This file implements the second way, by pledges. A member recalls a pledge by asking the origin to release it. docs/contributing/design.md
// shows why that is safe.
//
//   - W1. A member without readers may add a pledge to its vote on a transaction: it admits no reader until it has committed the transaction in its
//     PostgreSQL, or the transaction is aborted.
//   - W2. The origin counts a member that has pledged, and has durably accepted the outcome "commit" in Paxos, like one that has committed.
//   - W3. Only the origin releases a member from a pledge, and only before the decision. The origin then ignores that pledge.
//   - W4. Pledges are not journaled. A restart assumes one for every prepared transaction that could have had one.

// ReaderWaits reports that a pledge of this node blocks a reader (Node.Pledged). The event is repeated while the reader waits.
type ReaderWaits struct{}

func (ReaderWaits) event() {}

// PledgePlant holds bugs that the simulator can inject into the rules for pledges, to check that it finds them.
type PledgePlant struct {
	// Forgotten is an injected bug: a restarted node admits readers although it may have pledged for a prepared transaction (breaks W4).
	Forgotten bool
	// KeptCount is an injected bug: the origin releases a member from its pledge, but still counts that pledge, and acknowledges the commit early.
	// Reads on that member can be stale (breaks W3).
	KeptCount bool
	// Unaccepted is an injected bug: the origin counts the pledge of a member that has not durably accepted the outcome. The commit can be lost if
	// only that member survives (breaks W2).
	Unaccepted bool
}

// pledges records which members have pledged for one transaction of this node.
type pledges struct {
	given mtm.NodeSet
	// freed are the members that this node has released from their pledges. It must wait for their commit before it answers its client. None is ever
	// removed from the set, because the vote that carries the pledge may arrive after the release.
	freed mtm.NodeSet
}

// Pledged reports whether this node has pledged for an unfinished transaction, whose commit the origin may already have acknowledged. No reader may
// begin while Pledged is true. It becomes true only in Start, and by an Applied event with NoReaders.
func (n *Node) Pledged() bool {
	maps.DeleteFunc(n.pledged, func(gid mtm.GID, t *txn) bool { return n.txns[gid] != t || t.outcome == aborted })
	return len(n.pledged) > 0
}

// pledgeable reports whether this node may pledge for t. t must be of another origin, and only change or lock rows. DDL, for example, also affects
// logins, which a pledge would not keep up to date.
func (n *Node) pledgeable(t *txn) bool {
	return t.gid.Origin != n.cfg.ID && t.journaled && t.payload.Flags&^(mtm.PayloadOneTrip|mtm.PayloadWaitLocal) == 0
}

// pledge gives a pledge for t, which has just been prepared here (W1). It gives none if t may have seen a transaction that this node has neither
// decided nor accepted. If a forced quorum kept only this node, it would abort that one, and yet commit the acknowledged t.
func (n *Node) pledge(t *txn) {
	for gid := range t.waitsFor {
		if u := n.txns[gid]; u != nil && u.outcome == undecided && !u.voted && !u.acceptVal {
			return
		}
	}
	if n.pledgeable(t) && !t.recovered {
		n.pledged[t.gid] = t
	}
}

// assumePledges assumes, after a restart, a pledge for each prepared transaction that is pledgeable. Its commit may already be acknowledged on a
// pledge of an earlier incarnation, which is not journaled (W4).
func (n *Node) assumePledges(prepared []mtm.GID) {
	for _, gid := range prepared {
		if t := n.txns[gid]; t != nil && n.pledgeable(t) && !n.cfg.Plant.Pledge.Forgotten {
			n.pledged[gid] = t
		}
	}
}

// voteYes tells the origin that t is prepared here, and whether this node has pledged for t.
func (n *Node) voteYes(t *txn) {
	n.send(t.gid.Origin, mtm.Vote{GID: t.gid, Pledge: n.pledged[t.gid] == t})
}

// recallPatience is how long this node waits, after it has recalled a pledge, for the origin to release it or send the outcome, in multiples of
// Config.ResolveAfter. This node then becomes the transaction's resolver.
const recallPatience = 5

// recallPledges runs while pledges block a reader. An undecided transaction may take long, so this node recalls its pledge for each. If no answer
// comes in time, this node becomes the transaction's resolver.
func (n *Node) recallPledges() {
	for _, t := range sortedIf(n.pledged, func(t *txn) bool { return t.outcome == undecided }) {
		n.sendSoon(true, t.gid.Origin, mtm.Recall{GID: t.gid})
		if t.recallEnd == 0 {
			t.recallEnd = n.now + recallPatience*n.resolveAfter()
		} else if n.now >= t.recallEnd && !t.orphan && !t.learned {
			n.makeOrphan(t)
		}
	}
}

// mayFollow guesses whether another node's transaction t comes from the client that has just committed gid: gid may be acknowledged on this node's
// pledge though it is only prepared here, and t is no group of several parts. t should then be applied after gid's commit, or it would often not find
// a row that gid wrote.
func (n *Node) mayFollow(t *txn, gid mtm.GID) bool {
	return n.pledged[gid] != nil && t.payload.Parts.Len() <= 1
}

// onRecall handles a member's recall of its pledge for an undecided transaction of this node. This node releases the member, and will wait for its
// commit before it answers the client (W3). That needs no journal record, since a restart leaves no client to answer. It refuses for a transaction
// from before a restart, whose client may already have been answered.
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

// showing returns the nodes that t's client need not wait for, because no read there can miss the outcome of t. They either have finished t, or have
// pledged and durably accepted its commit (W2). Without that acceptance, such a node would abort t if a forced quorum kept it alone.
func (n *Node) showing(t *txn) mtm.NodeSet {
	c := t.coord
	// Count only the nodes that have finished t. A node that has merely pledged must also have accepted t's commit, and if this node has withdrawn
	// its offer, that node's acceptance may be of the abort.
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
