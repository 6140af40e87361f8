package coordinator

import (
	"fmt"

	"mtm"
)

// This file implements commits in one round trip, in which a member's vote also counts as its Paxos acceptance (Gray and Lamport, Consensus on
// Transaction Commit, 2006). docs/design.md has the safety argument.
//
//   - T1. A member votes only after the origin's Offer, and only while it has promised no ballot. The vote is durable before it is sent.
//   - T2. The commit is chosen when the origin has all votes and accepts. The origin's COMMIT PREPARED records that as well as RecAccept does.
//   - T3. A resolver that hears from every node but the origin, and finds that all have voted, must commit.
//   - T4. The origin therefore cannot abort alone. It withdraws its offer: it proposes abort at ballot 0, and one other acceptor decides that.
//
// T3 needs every majority without the origin to consist of all other members: three configured nodes at most, all of them members.

// oneTripPossible reports whether this node may commit its transactions in one round trip now.
func (n *Node) oneTripPossible() bool {
	all := n.gen.Configured
	if !n.cfg.OneTrip || n.gen.Members != all || all.Len() < 2 || all.Len() > 3 && !n.cfg.Plant.OneTripOfMany || !n.able.oneTrip.With(n.cfg.ID).Contains(all) {
		return false
	}
	for _, t := range n.txns {
		if t.open && (!t.accepted.IsZero() || t.coord != nil && t.coord.asked) {
			// Use two round trips while transaction t, which cannot be prepared, commits from an open session. If that session is lost, t's row
			// locks go with it, and this node must be able to abort, on its own, the transactions that then take those rows.
			return false
		}
	}
	return true
}

// offer sends the origin's own vote for t to the members that have not voted yet, which lets them vote. The Offer goes out only after t's payload
// is durable in this node's journal.
func (n *Node) offer(t *txn) {
	for _, id := range t.coord.members.Minus(t.coord.votes).Without(n.cfg.ID).IDs() {
		n.sendSoon(n.cfg.Plant.OfferEarly, id, mtm.Offer{GID: t.gid, Acceptors: t.acceptors})
	}
}

func (n *Node) onOffer(from mtm.NodeID, o mtm.Offer) {
	if from != o.GID.Origin {
		return
	}
	t := n.acceptorTxn(from, o.GID, o.Acceptors)
	if t == nil {
		return
	}
	t.offered = true
	n.mindResolver(t, mtm.Ballot{Node: from})
	if t.local == localPrepared && !t.voted {
		n.vote(t)
	}
}

// voteOneTrip votes on a one-round-trip transaction that is prepared here. It journals and sends a yes only after the origin's Offer has arrived,
// and votes no if this node has promised a ballot to a resolver or has left the transaction's generation (T1).
func (n *Node) voteOneTrip(t *txn) {
	switch {
	case t.voted:
	case !t.promised.IsZero() && !n.cfg.Plant.VoteAfterPromise || t.recovered || n.stale(t) || !n.online():
		n.send(t.gid.Origin, mtm.Vote{GID: t.gid, Err: mtm.Interrupted(fmt.Sprintf("Node %d had given up waiting for node %d.", n.cfg.ID, t.gid.Origin))})
		return
	case !t.offered:
		return
	default:
		t.voted, n.chores.syncs = true, true
		n.persist(mtm.RecVote{GID: t.gid})
	}
	n.voteYes(t)
}

// allButOriginVoted reports whether the resolver's attempt at lacks the origin's promise, and all other acceptors have voted for t. The origin
// may then have committed t without their knowledge, so the resolver must commit too (T3).
func (n *Node) allButOriginVoted(t *txn, at *attempt) bool {
	others := t.acceptors.Without(t.gid.Origin)
	if n.cfg.Plant.OneTripOfMany {
		others = at.promises
	}
	return !at.promises.Has(t.gid.Origin) && at.voted.Contains(others) && !n.cfg.Plant.VotesIgnored
}

// isOffered reports whether this node has sent its own transaction t for a one-round-trip commit, so that members' votes count as acceptances.
func (t *txn) isOffered() bool {
	return t.coord != nil && t.journaled && t.payload.Has(mtm.PayloadOneTrip)
}

// withdraw starts to abort a transaction that this node has offered for a one-round-trip commit, by proposing abort to the acceptors (T4). No
// journal record is needed: after a restart, the origin never accepts a commit that it had not accepted before.
func (n *Node) withdraw(t *txn, why *mtm.Error) {
	if !t.coord.withdrawn {
		t.coord.withdrawn, t.failure = true, why
		n.proposeAbort(t)
	}
}

func (n *Node) proposeAbort(t *txn) {
	n.sendAll(t.acceptors, mtm.Accept{GID: t.gid, Ballot: mtm.Ballot{Node: n.cfg.ID}, Acceptors: t.acceptors})
}

// needsNoRecord reports whether t may be committed in PostgreSQL, and the commit announced, before the decision is journaled. That is safe when a
// restart can infer the commit from t no longer being prepared (txn.tellsItself).
func (n *Node) needsNoRecord(t *txn) bool {
	return t.outcome == committed && t.payload.Has(mtm.PayloadOneTrip) && t.tellsItself(n.cfg.ID) && t.seenN == 0 && n.online()
}

// doSoon queues action a for the drivers. If soon is true, the action may start before the pending journal records are durable.
func (n *Node) doSoon(soon bool, a Action) {
	if soon {
		n.ready.Start = append(n.ready.Start, a)
		return
	}
	n.do(a)
}

// sendSoon queues a message to a peer. If soon is true, the message may be sent before the pending journal records are durable.
func (n *Node) sendSoon(soon bool, to mtm.NodeID, b mtm.Body) {
	if _, up := n.peers[to]; up && soon {
		n.ready.Forward = append(n.ready.Forward, mtm.Message{From: n.cfg.ID, To: to, Body: b})
		return
	}
	n.send(to, b)
}

// replySoon queues the answer to t's client. If soon is true, the answer may be sent before the pending journal records are durable.
func (n *Node) replySoon(soon bool, t *txn) {
	t.coord.replied = true
	list := &n.ready.Reply
	if soon {
		list = &n.ready.Early
	}
	*list = append(*list, Reply{GID: t.gid, Err: n.replyError(t), LostTo: t.coord.lostTo})
}
