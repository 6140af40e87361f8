package coordinator

import (
	"fmt"

	"mtm"
)

// This file is about commits in one round trip, whose votes carry the acceptance (Gray and Lamport, Consensus on Transaction Commit,
// 2006). The argument is in docs/design.md.
//
//   - T1. A member votes only after the origin's Offer, and only while it has promised nothing. The vote is durable before it leaves.
//   - T2. The commit is chosen when the origin has all votes and accepts. Its own COMMIT PREPARED is as good a record of that as RecAccept.
//   - T3. A resolver that hears from everybody but the origin, and finds that all have voted, must commit.
//   - T4. So the origin cannot abort alone. It withdraws: it proposes abort at ballot 0, and one other acceptor decides that.
//
// T3 needs every majority without the origin to consist of all other members: three configured nodes at most, all of them members.

// oneTripPossible reports whether this node may offer transactions now.
func (n *Node) oneTripPossible() bool {
	all := n.gen.Configured
	if !n.cfg.OneTrip || n.gen.Members != all || all.Len() < 2 || all.Len() > 3 && !n.cfg.Plant.OneTripOfMany || !n.able.oneTrip.With(n.cfg.ID).Contains(all) {
		return false
	}
	for _, t := range n.txns {
		if t.open && (!t.accepted.IsZero() || t.coord != nil && t.coord.asked) {
			return false // should its session be lost, what took its rows must be aborted without anybody's help
		}
	}
	return true
}

// offer tells the members that have not voted that they may. It leaves once the payload is durable here.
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

// voteOneTrip is vote for what is prepared here, and has PayloadOneTrip (T1).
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

// allButOriginVoted reports whether the origin may have committed t without any of those who promised knowing (T3).
func (n *Node) allButOriginVoted(t *txn, at *attempt) bool {
	others := t.acceptors.Without(t.gid.Origin)
	if n.cfg.Plant.OneTripOfMany {
		others = at.promises
	}
	return !at.promises.Has(t.gid.Origin) && at.voted.Contains(others) && !n.cfg.Plant.VotesIgnored
}

// isOffered reports whether t is this node's own, and members may have voted for it with an acceptance.
func (t *txn) isOffered() bool {
	return t.coord != nil && t.journaled && t.payload.Has(mtm.PayloadOneTrip)
}

// withdraw gives up what was offered (T4). It needs no record: what the origin has not accepted, it never accepts after a restart.
func (n *Node) withdraw(t *txn, why *mtm.Error) {
	if !t.coord.withdrawn {
		t.coord.withdrawn, t.failure = true, why
		n.proposeAbort(t)
	}
}

func (n *Node) proposeAbort(t *txn) {
	n.sendAll(t.acceptors, mtm.Accept{GID: t.gid, Ballot: mtm.Ballot{Node: n.cfg.ID}, Acceptors: t.acceptors})
}

// needsNoRecord reports whether the commit of t may be carried out and told before the journal has more of it: a restart reads
// it off PostgreSQL (txn.tellsItself).
func (n *Node) needsNoRecord(t *txn) bool {
	return t.outcome == committed && t.payload.Has(mtm.PayloadOneTrip) && t.tellsItself(n.cfg.ID) && t.seenN == 0 && n.online()
}

// doSoon is do; with soon, it does not wait for the journal.
func (n *Node) doSoon(soon bool, a Action) {
	if soon {
		n.ready.Start = append(n.ready.Start, a)
		return
	}
	n.do(a)
}

// sendSoon is send; with soon, it does not wait for the journal.
func (n *Node) sendSoon(soon bool, to mtm.NodeID, b mtm.Body) {
	if _, up := n.peers[to]; up && soon {
		n.ready.Forward = append(n.ready.Forward, mtm.Message{From: n.cfg.ID, To: to, Body: b})
		return
	}
	n.send(to, b)
}

// replySoon answers the client of t; with soon, it does not wait for the journal.
func (n *Node) replySoon(soon bool, t *txn) {
	t.coord.replied = true
	list := &n.ready.Reply
	if soon {
		list = &n.ready.Early
	}
	*list = append(*list, Reply{GID: t.gid, Err: n.replyError(t), LostTo: t.coord.lostTo})
}
