package coordinator

import (
	"cmp"
	"fmt"

	"mtm/internal/mtm"
)

// This file is about links, conflicts and time.

func (n *Node) peerUp(id mtm.NodeID, incarnation uint64) {
	if id == n.cfg.ID {
		return
	}
	if _, up := n.peers[id]; up {
		n.peerDown(id)
	}
	n.peers[id] = incarnation
	n.m.PeerUp(id)
	if upto := n.forgotten[n.cfg.ID]; upto > 0 {
		n.sendForget(mtm.Nodes(id), upto)
	}
	for _, t := range sorted(n.txns) {
		n.repeat(t) // what was said meanwhile was lost
		n.resumeResolving(t)
	}
	n.checkGate()
}

// peerDown aborts what waits for a vote of the lost node, and hands what it coordinates to the resolver.
func (n *Node) peerDown(id mtm.NodeID) {
	if _, up := n.peers[id]; !up {
		return
	}
	delete(n.peers, id)
	n.m.PeerDown(id)
	for _, t := range sorted(n.txns) {
		switch {
		case t.coord == nil:
		case t.coord.isGroup && t.outcome == aborted:
			n.settleOwn(t) // its parts wait no longer
		case t.wasCaptured() && t.coord.members.Has(id) && !t.coord.votes.Has(id):
			why := mtm.Conflict(fmt.Sprintf("Node %d was lost before it voted.", id))
			why.NodeFault = !n.cfg.Plant.Carry.LostAborts
			n.abort(t, why)
		}
	}
	n.orphanAll(id)
	n.checkGate()
}

// blocked settles a conflict: the older transaction wins, unless the younger cannot lose any more. A group that would have to wait is
// taken apart instead.
func (n *Node) blocked(ev Blocked) {
	w, h := n.txnOrPart(ev.Waiter), n.txnOrPart(ev.Holder)
	if w == nil || h == nil || h.unit().outcome != undecided || !h.unit().accepted.IsZero() {
		return
	}
	if !w.returns() && (w.unit().deps.Covers(h.unit().gid) || h.unit().deps.Covers(w.unit().gid)) {
		return // one was decided before the other, and this node has yet to hear how
	}
	n.sawConflict()
	if !older(w, h) && !w.returns() {
		if w.payload.Parts.Len() > 1 && w.local == localApplying {
			n.send(w.gid.Origin, mtm.Wound{GID: w.gid, For: h.gid})
		}
		return
	}
	if h.coord != nil {
		n.onWound(mtm.Wound{GID: h.gid, For: w.gid})
		return
	}
	n.send(h.gid.Origin, mtm.Wound{GID: h.gid, For: w.gid})
}

func (n *Node) onWound(w mtm.Wound) {
	if t := n.txnOrPart(w.GID); t != nil {
		n.sawConflict()
		if t.coord != nil && t.outcome == undecided {
			t.coord.lostTo = w.For
		}
		loss := mtm.Loss{Reason: mtm.LostAsYounger, Winner: w.For.Origin}
		n.abort(t, loss.Conflict(fmt.Sprintf("Transaction %s of node %d is older and changes the same rows.", w.For, w.For.Origin)))
	}
}

func (n *Node) tick(now uint64) {
	gap := now - min(max(n.now, n.restsUntil), now)
	n.now, n.restsUntil = now, 0
	n.m.Tick(now)
	n.answerWithoutExcluded()
	n.tickPace(gap)
	if now >= n.retriesAt {
		n.retriesAt = now + uint64(len(n.txns))/retryShare
		n.retryAll()
	}
	n.tickCapture()
	n.doChores()
}

// retryShare is for how many transactions another millisecond passes between two looks for those that wait too long.
const retryShare = 256

func (n *Node) retryAll() {
	now := n.now
	for _, g := range sortedIf(n.txns, func(t *txn) bool { return t.outcome == aborted && t.coord != nil && len(t.coord.parts) > 0 }) {
		n.settleOwn(g) // its parts do not wait for ever
	}
	for _, t := range sortedIf(n.txns, func(t *txn) bool { return now >= t.retryAt }) {
		if t.open && t.local == localLost && t.outcome == undecided {
			n.prepareAgain(t)
		}
		if t.orphan && t.outcome == undecided {
			n.startAttempt(t)
			continue
		}
		if t.coord != nil && len(t.coord.parts) > 1 {
			n.abort(t, mtm.Conflict("The group took too long.")) // one of its parts may hold up the others
		}
		t.backoff = min(2*t.backoff, 16*n.cfg.Retransmit)
		t.retryAt = now + t.backoff
		n.repeat(t)
	}
}

// repeat says again what this node waits for an answer to.
func (n *Node) repeat(t *txn) {
	c := t.coord
	switch {
	case c == nil:
		if t.outcome == undecided {
			n.vote(t)
		}
	case t.payload.Has(mtm.PayloadEmpty):
	case t.outcome == committed:
		n.sendAll(n.concerned(t).Minus(c.done), mtm.Decided{GID: t.gid, Commit: true})
	case t.outcome == aborted:
		n.sendAll(c.sent.Minus(c.done), mtm.Decided{GID: t.gid})
	case !t.accepted.IsZero():
		if b := (mtm.Ballot{Node: n.cfg.ID}); t.accepted == b {
			n.sendAll(t.acceptors.Minus(c.accepts), mtm.Accept{GID: t.gid, Ballot: b, Commit: true, Acceptors: t.acceptors})
		}
	case c.withdrawn:
		n.proposeAbort(t)
	case t.journaled && t.payload.Spill == "":
		n.forwardPrepare(t)
	case t.journaled:
		// A spilled payload is not sent twice over a link that held. Our own ballot promises nothing new: it asks
		// whether the others have ended the transaction.
		n.sendAll(c.members.Minus(c.votes), mtm.Collect{GID: t.gid, Ballot: mtm.Ballot{Node: n.cfg.ID}, Acceptors: t.acceptors})
	}
}

// tellForget lets the others drop the outcomes that everybody has. A node that has just come back may be an older copy of itself: what the others
// have of it beyond its own journal says so, unless it was forgotten.
func (n *Node) tellForget() {
	if n.m.LeaseEnd() <= n.now {
		return
	}
	upto := n.next - 1
	for gid, t := range n.txns {
		if gid.Origin == n.cfg.ID {
			upto = min(upto, cmp.Or(t.payload.Parts.First, gid.Seq)-1)
		}
	}
	if upto > n.forgotten[n.cfg.ID] {
		n.forget(n.cfg.ID, upto)
	}
	n.forgetRepeat--
	if upto > n.forgetSent || n.forgetRepeat <= 0 && upto > 0 {
		n.forgetSent, n.forgetRepeat = upto, forgetRepeat
		n.sendForget(n.gen.Configured, upto)
	}
}

// answerWithoutExcluded tells the clients that wait only for nodes that are excluded by now.
func (n *Node) answerWithoutExcluded() {
	if n.established = n.m.Established(); !n.established {
		return
	}
	waits := func(t *txn) bool { return t.coord != nil && !t.coord.replied && t.gid.Gen < n.gen.Num }
	for _, t := range sortedIf(n.txns, waits) {
		n.settleOwn(t)
	}
	n.established = false
}

// sendForget says for which generation it is true: who is not online in it may lack what others have finished.
func (n *Node) sendForget(to mtm.NodeSet, upto uint64) {
	if n.online() {
		n.sendAll(to, mtm.Forget{Upto: upto, Gen: n.gen.Num})
	}
}

// forgetRepeat is how many times ForgetEvery pass before Forget is said again without news: it is never answered.
const forgetRepeat = 16

func (n *Node) onForget(from mtm.NodeID, f mtm.Forget) {
	if f.Upto <= n.forgotten[from] || !n.m.Online() || f.Gen != n.gen.Num {
		return
	}
	n.forgetOf(from, f.Upto)
}

// forgetOf ends what is still open of what the others have finished.
func (n *Node) forgetOf(origin mtm.NodeID, upto uint64) {
	n.forget(origin, upto)
	for _, t := range sorted(n.txns) {
		if t.gid.Origin == origin && t.gid.Seq <= upto {
			n.dropForgotten(t)
		}
	}
}

// dropForgotten ends what is finished everywhere, or was never journaled by its origin, and yet has no outcome here.
// If it was committed, it is finished in this PostgreSQL, and only its record was lost; if it is not finished here, it
// was never precommitted.
func (n *Node) dropForgotten(t *txn) {
	if t.outcome != undecided || t.coord != nil {
		return
	}
	if t.local == localNone && !t.journaled {
		delete(n.txns, t.gid) // all that is committed is here, so this is not
		delete(n.waiting, t.gid)
		return
	}
	if !t.orphan {
		n.makeOrphan(t)
	}
	t.retryAt = n.now // it may be committed: ask
}

// tellForgotten answers a question about a transaction that this node has forgotten.
func (n *Node) tellForgotten(to mtm.NodeID, gid mtm.GID) {
	if !n.inBase(gid) {
		n.do(TellOutcome{To: to, GID: gid})
	}
}

func (n *Node) forget(origin mtm.NodeID, upto uint64) {
	n.forgotten[origin] = upto
	n.seenOf(origin).allDecided(upto)
	n.have[origin] = n.have[origin].Above(upto)
	for gid := range n.outcomes {
		if gid.Origin == origin && gid.Seq <= upto {
			delete(n.outcomes, gid)
			delete(n.empties, gid)
		}
	}
	n.persist(mtm.RecForget{Origin: origin, Upto: upto})
}
