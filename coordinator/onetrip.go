package coordinator

import (
	"fmt"

	"mtm/internal/mtm"
)

// This file implements one-trip commits (Gray and Lamport, Consensus on Transaction Commit, 2006). If the origin is lost, a resolver decides the
// transaction. docs/contributing/design.md has the safety argument.
//
//   - T1. A member votes only after the origin's Offer, and only while it has promised no ballot. The vote is durable before it is sent.
//   - T2. The commit is chosen when the origin has all votes and accepts. The origin's COMMIT PREPARED records that acceptance as well as a journal
//     record (RecAccept) does.
//   - T3. A resolver that hears from every node but the origin, and finds that all have voted, must commit.
//   - T4. The origin therefore cannot abort alone. It withdraws its offer: it proposes abort at ballot 0, and one other acceptor decides that.
//
// T3 needs every majority without the origin to consist of all other members: three configured nodes at most, all of them members.

// oneTripPossible reports whether this node may commit its transactions in one round trip now.
func (n *Node) oneTripPossible() bool {
	all := n.gen.Configured
	if !n.cfg.OneTrip || n.gen.Members != all || all.Len() < 2 || all.Len() > 3 && !n.cfg.Plant.OneTripOfMany {
		return false
	}
	for _, t := range n.txns {
		if t.open && (!t.accepted.IsZero() || t.coord != nil && t.coord.asked) {
			// If the session of the open transaction t is lost, t's row locks go with it, yet t may still commit, so this node must abort whoever
			// takes those rows. It can do that on its own only before an offer, so all other transactions take two round trips meanwhile.
			return false
		}
	}
	return true
}

// offer sends the offer for this node's transaction t to the members that have not voted yet, once t is durable in the journal. They wait for it,
// because their votes may then commit t without this node, which must still have t after a crash.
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

// voteOneTrip votes on another node's one-trip transaction t, which is prepared here. It journals and sends a yes only after the offer has arrived.
// It votes no if the generation has changed since t was sent, or if this node has promised a ballot to a resolver (T1).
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

// allButOriginVoted serves a resolver of t. It reports whether, in the Paxos round at, the origin has not answered and all other nodes have voted for
// t. Those votes are all that the origin needs, so it may have committed t just before it was lost, and the outcome must be commit (T3).
func (n *Node) allButOriginVoted(t *txn, at *attempt) bool {
	others := t.acceptors.Without(t.gid.Origin)
	if n.cfg.Plant.OneTripOfMany {
		others = at.promises
	}
	return !at.promises.Has(t.gid.Origin) && at.voted.Contains(others) && !n.cfg.Plant.VotesIgnored
}

// isOffered reports whether this node has sent its own transaction t for a one-trip commit.
func (t *txn) isOffered() bool {
	return t.coord != nil && t.journaled && t.payload.Has(mtm.PayloadOneTrip)
}

// withdraw starts to abort t after this node has offered it. The members' votes could now commit t without this node, so the abort must go through
// Paxos (T4). It needs no journal record: after a restart, this node never accepts a commit that it had not accepted before.
func (n *Node) withdraw(t *txn, why *mtm.Error) {
	if !t.coord.withdrawn {
		t.coord.withdrawn, t.failure = true, why
		n.proposeAbort(t)
	}
}

func (n *Node) proposeAbort(t *txn) {
	n.sendAll(t.acceptors, mtm.Accept{GID: t.gid, Ballot: mtm.Ballot{Node: n.cfg.ID}, Acceptors: t.acceptors})
}

// needsNoRecord reports whether t may be committed in PostgreSQL, and its client and the peers told, before the decision is journaled. That is safe if
// this node's vote for t is durable and an abort would be journaled before the rollback. A restart that finds neither an outcome nor the prepared
// transaction then knows that t was committed.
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
