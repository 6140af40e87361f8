package coordinator

import (
	"maps"

	"mtm"
)

// Every read must see all acknowledged commits (S7). So either the committing client waits for each member's COMMIT PREPARED, or that member's
// readers, the requests of its own clients, wait for it. This file implements the second way. docs/design.md shows why it is safe. The origin is
// the node that ran the transaction.
//
//   - W1. A member without readers may add a pledge to its vote on a transaction: it admits no reader until it has committed the transaction in its
//     PostgreSQL, or the transaction is aborted.
//   - W2. The origin counts a member that has pledged, and has durably accepted the outcome "commit" in Paxos, like one that has committed.
//   - W3. Only the origin releases a member from a pledge, and only before the decision. The origin then ignores that pledge.
//   - W4. Pledges are not journaled. A restart assumes one for every prepared transaction that could have had one.

// ReaderWaits reports that a client's request is blocked until this node has committed another node's transaction. This node promised that
// node to block such requests, so that the commit could be acknowledged early without stale reads here (Node.Pledged). The event is
// repeated while the request waits.
type ReaderWaits struct{}

func (ReaderWaits) event() {}

// PledgePlant holds bugs that the simulator can inject, to check that it finds them. They break the rules for a pledge: a member's promise to block
// reads until it has committed another node's transaction, so that the commit can be acknowledged sooner.
type PledgePlant struct {
	// Forgotten is an injected bug: a restarted node admits readers although it may have promised to block them for a
	// prepared transaction (breaks W4).
	Forgotten bool
	// KeptCount is an injected bug: a node lets a member resume reads before that member has committed a transaction, but still counts on those reads
	// being blocked, and acknowledges the commit early. Reads there can be stale (breaks rule W3).
	KeptCount bool
	// Unaccepted is an injected bug: a node acknowledges a commit because a member has promised to block reads until it has committed too, although
	// that member has not durably accepted the outcome. The commit can be lost if only that member survives (breaks rule W2).
	Unaccepted bool
}

// pledges records which members have promised to block reads until they have committed one transaction of this node. Its client can be answered
// without waiting for their COMMIT PREPARED.
type pledges struct {
	given mtm.NodeSet
	// freed are the members that had promised to block their clients' reads until they commit the transaction, and that this node has released from
	// that promise. This node must wait for their commit before it answers its client. None is ever removed from the set, because the vote that
	// carries the promise may arrive after the release.
	freed mtm.NodeSet
}

// Pledged reports whether this node has promised to block readers for an unfinished transaction, whose commit the origin may already have
// acknowledged. No reader may begin while Pledged is true. It becomes true only in Start, and by an Applied event with NoReaders.
func (n *Node) Pledged() bool {
	maps.DeleteFunc(n.pledged, func(gid mtm.GID, t *txn) bool { return n.txns[gid] != t || t.outcome == aborted })
	return len(n.pledged) > 0
}

// pledgeable reports whether this node may promise to block its clients' reads until it has committed t, so that the node that ran t can answer its
// client without waiting for that commit. t must be of another node, and only change or lock rows. DDL, for example, also affects logins, which
// blocking reads would not keep up to date.
func (n *Node) pledgeable(t *txn) bool {
	return n.m != nil && t.gid.Origin != n.cfg.ID && t.journaled && t.payload.Flags&^(mtm.PayloadOneTrip|mtm.PayloadWaitLocal) == 0
}

// pledge promises to block this node's reads until t, which has just been prepared here, has ended here, so that t's client can be answered sooner
// (rule W1). It promises nothing if t may have seen a transaction that this node has neither decided nor accepted in Paxos. If an operator let this
// node continue alone, it would abort that one, and yet commit the acknowledged t.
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

// assumePledges blocks clients' reads after a restart until the other nodes' prepared transactions have ended here. Their commits may already be
// acknowledged, on the earlier process's promise to block reads (a pledge), which is not journaled (rule W4). Only transactions that merely change or
// lock rows count, since no others get a pledge.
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

// recallPatience applies when this node blocks a read, as it promised, until another node's undecided transaction has ended here. It is how long this
// node waits for that node to waive the promise or send the outcome, in multiples of Config.ResolveAfter. This node then starts to decide the
// transaction by Paxos itself.
const recallPatience = 5

// recallPledges runs while a read is blocked by this node's promises to commit other nodes' transactions first, which let those nodes acknowledge them
// early. An undecided one may take long, so this node asks the node that ran it to give up the early acknowledgement; the read may then run. If no
// answer comes in time, this node starts to decide the transaction by Paxos.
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

// mayFollow guesses whether another node's transaction t comes from the client that has just committed gid: gid may be acknowledged though it is only
// prepared here, and t is no batch of several. t should then be applied after gid's commit, or it would often not find a row that gid wrote.
func (n *Node) mayFollow(t *txn, gid mtm.GID) bool {
	return n.pledged[gid] != nil && t.payload.Parts.Len() <= 1
}

// onRecall handles a member's request to resume reads, which it has blocked so that this node could acknowledge its undecided transaction early. This
// node agrees, and will wait for that member's commit before it answers the client (rule W3). That needs no journal record, since a restart leaves no
// client to answer. It refuses for a transaction from before a restart, whose client may already have been answered.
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

// showing returns the nodes that t's client need not wait for, because no read there can miss the outcome of t. They either have ended t in
// PostgreSQL, or block reads until then and have durably accepted its commit in Paxos (rule W2). Without that acceptance, such a node would abort t if
// an operator let it continue alone.
func (n *Node) showing(t *txn) mtm.NodeSet {
	c := t.coord
	// Count only the nodes that have ended t in PostgreSQL. A node that merely blocks reads must also have accepted t's commit in Paxos, and if this
	// node has proposed to abort t (withdrawn), its acceptance may be of that abort.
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
