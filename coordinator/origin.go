package coordinator

import (
	"fmt"

	"mtm/internal/mtm"
)

// This file is the origin's side of a commit: from the permit to the precommit.

func (n *Node) permitted(ev Permitted) {
	t := n.newTxn(ev.GID)
	t.age, t.acceptors = ev.Age, n.gen.Configured
	t.local = localSession
	t.coord = &coord{members: n.gen.Members, permitted: true, ddlAge: ev.DDLAge}
	n.next, n.queue.next = max(n.next, ev.GID.Seq+1), t
	if n.stale(t) || !n.online() {
		n.abort(t, n.movedOn())
	}
	if n.noSlot() && !ev.Order {
		n.abort(t, errSlotLost)
	}
	n.extendReserve()
}

// extendReserve keeps the gate supplied with sequences that are durable as "may have been used".
func (n *Node) extendReserve() {
	if n.next+n.cfg.Reserve/2 < n.reserved {
		return
	}
	n.reserved = n.next + n.cfg.Reserve
	n.persist(mtm.RecReserve{Upto: n.reserved})
	if n.gateOpen {
		n.openGate()
	}
}

func (n *Node) openGate() {
	n.gateOpen, n.gateClosed, n.queue.starved, n.ordersOnly = true, false, false, n.noSlot()
	n.do(OpenGate{Gen: n.gen.Num, First: n.next, Below: n.reserved, Limit: n.limit(), OrdersOnly: n.noSlot()})
}

// limit is how many transactions of this origin may be unfinished: every node must have room for those of all.
func (n *Node) limit() int {
	if n.cfg.MaxPrepared > 0 {
		return max(1, n.cfg.MaxPrepared/max(1, n.gen.Configured.Len()))
	}
	return n.cfg.MaxInFlight
}

// checkGate opens the gate when every member is in reach, and closes it when one is not.
func (n *Node) checkGate() {
	missing := n.gen.Members.Minus(n.up())
	may := missing == 0 && n.online() && !n.leaving && n.leavers == 0
	lull := may && n.planned.lull
	switch {
	case may && !lull:
		if !n.gateOpen || n.ordersOnly != n.noSlot() {
			n.openGate()
		}
	case n.gateOpen, !may && n.planned.closing && !n.gateClosed:
		n.gateOpen, n.planned.closing = false, lull
		n.closes++
		why := fmt.Sprintf("Nodes %v are out of reach.", missing)
		if missing == 0 {
			why = fmt.Sprintf("Nodes %v are being stopped.", n.leavers)
		}
		if lull {
			why = "A node is about to join or leave."
		}
		if n.m.Held() {
			why += " Elections are paused: commits wait for these nodes, or for mtmctl resume."
		}
		if n.leaving {
			why = "This node is being stopped."
		}
		if !n.online() {
			why = fmt.Sprintf("The cluster moved on to %v.", n.gen)
		}
		if n.dropped() {
			why = "This node was dropped from the cluster."
		}
		n.do(CloseGate{Reason: mtm.NotOnline(n.Status().Status, why), Seq: n.closes, Lull: lull})
	}
}

func (n *Node) prepared(ev Prepared) {
	t := n.txns[ev.GID]
	if t == nil || t.coord == nil || t.coord.prepared {
		return
	}
	if ev.Err == nil && !ev.Unknown {
		t.coord.prepared = true
		t.local = localPrepared
		t.open = t.open || ev.Open
		if t.outcome != undecided {
			n.finish(t) // aborted meanwhile
			return
		}
		n.tryPrecommit(t)
		return
	}
	t.coord.replied = true // the session has its answer, or is gone
	if t.outcome == undecided {
		n.decide(t, false)
	}
	if ev.Unknown {
		// It may be prepared, or be so in a moment: then capture delivers it, and it is rolled back again.
		t.coord.unknown = true
		t.local = localPrepared
		n.finish(t)
		return
	}
	t.local = localNone
	n.settled(t)
}

func (n *Node) captured(ev Captured) {
	t := n.txnOrPart(ev.GID)
	switch {
	case ev.Payload.Has(mtm.PayloadStreamed):
		n.capturedOpen(t, ev)
		return
	case t == nil || t.coord == nil && !t.journaled:
		// Prepared before a crash and never journaled, or rolled back already: nobody may wait for it.
		if !n.outcomes[ev.GID] {
			n.do(Finish{GID: ev.GID, Commit: false})
		}
		n.drop(ev.Payload)
		n.do(AckCapture{LSN: ev.LSN, Database: ev.Payload.Database})
		return
	case t.wasCaptured() || t.outcome != undecided:
		if t.outcome == aborted && (t.coord == nil || !t.coord.permitted || t.coord.unknown) && (t.local == localFinished || t.local == localFinishing) {
			// The rollback may have come too early and found nothing: nobody of this life was told that it is prepared.
			n.do(Finish{GID: ev.GID, Commit: false})
		}
		n.do(AckCapture{LSN: ev.LSN, Database: ev.Payload.Database})
		if t.payload.Spill != ev.Payload.Spill {
			n.drop(ev.Payload)
		}
		return
	}
	n.do(AckCapture{LSN: ev.LSN, Database: ev.Payload.Database})
	n.distribute(t, ev)
}

// distribute hands what was captured to the members, now or through the queue, unless it is empty.
func (n *Node) distribute(t *txn, ev Captured) {
	t.payload, t.lsn = ev.Payload, ev.LSN
	if t.payload.Has(mtm.PayloadEmpty) {
		t.coord.members = mtm.Nodes(n.cfg.ID)
		n.tryPrecommit(t)
		return
	}
	if t.payload.Has(mtm.PayloadDDL) && t.coord.ddlAge != 0 {
		t.age = t.coord.ddlAge // no other node has heard of it yet
	}
	t.coord.usersRows = t.payload.Has(mtm.PayloadUsersRows)
	t.payload.Flags &^= mtm.PayloadBound | mtm.PayloadUsersRows
	switch {
	case n.enqueue(t, ev.Payload.Flags):
	case n.stale(t):
		n.fail(t, n.movedOn())
	default:
		n.sendOut(t, false)
	}
}

// outOfReach names the members of an own transaction that are not up; nil: all are.
func (n *Node) outOfReach(t *txn) *mtm.Error {
	if missing := t.coord.members.Minus(n.up()); missing != 0 {
		return mtm.Conflict(fmt.Sprintf("Nodes %v are out of reach.", missing))
	}
	return nil
}

// sendOut journals an own transaction, and hands it to the members.
func (n *Node) sendOut(t *txn, oneTrip bool) {
	if oneTrip {
		t.payload.Flags |= mtm.PayloadOneTrip
		n.chores.syncs = true
	}
	t.deps, t.stepAt = n.depsNow(), n.now
	n.journal(t)
	if why := n.outOfReach(t); why != nil {
		n.abort(t, why)
		return
	}
	n.forwardPrepare(t)
	n.tryPrecommit(t)
}

func (n *Node) journal(t *txn) {
	t.journaled = true
	soft := t.coord == nil && t.payload.Has(mtm.PayloadOneTrip)
	n.persist(mtm.RecPrepare{GID: t.gid, Age: t.age, Deps: t.deps, Payload: t.payload, LSN: t.lsn, Acceptors: t.acceptors, Soft: soft})
}

// forwardPrepare hands the payload to the members that have not voted.
func (n *Node) forwardPrepare(t *txn) {
	for _, id := range t.coord.members.Minus(t.coord.votes).Without(n.cfg.ID).IDs() {
		if _, up := n.peers[id]; !up {
			continue
		}
		t.coord.sent = t.coord.sent.With(id)
		body := mtm.Prepare{GID: t.gid, Age: t.age, Deps: t.deps, Payload: t.payload, Acceptors: t.acceptors}
		n.ready.Forward = append(n.ready.Forward, mtm.Message{From: n.cfg.ID, To: id, Body: body})
	}
	if t.isOffered() {
		n.offer(t)
	}
}

func (n *Node) onVote(from mtm.NodeID, v mtm.Vote) {
	if v.GID.Origin != n.cfg.ID || n.inBase(v.GID) {
		return
	}
	if n.isForgotten(v.GID) {
		n.tellForgotten(from, v.GID)
		return
	}
	if commit, ok := n.known(v.GID); ok {
		n.send(from, mtm.Decided{GID: v.GID, Commit: commit})
		return
	}
	t := n.txns[v.GID]
	switch {
	case t == nil:
		// Never journaled here, so never precommitted, and it never will be.
		n.send(from, mtm.Decided{GID: v.GID, Commit: false})
	case t.coord == nil || !t.accepted.IsZero():
		// Precommitted: an acceptance, or the resolver, answers.
	case v.Err != nil:
		if n.cfg.Plant.Carry.AsConflict {
			v.Err = mtm.Conflict(v.Err.Detail)
		}
		n.refused(t, from, v.Err)
	default:
		if v.Pledge && !t.coord.votes.Has(from) { // a later one is only assumed (W4)
			t.coord.pledges.given = t.coord.pledges.given.With(from)
		}
		n.voted(t, from)
		n.tryPrecommit(t)
	}
}

// tryPrecommit persists the origin's own acceptance at ballot 0 once every member has prepared (S5).
func (n *Node) tryPrecommit(t *txn) {
	c := t.coord
	if c == nil || !c.prepared || c.withdrawn || t.outcome != undecided || !t.accepted.IsZero() {
		return
	}
	if t.payload.Has(mtm.PayloadEmpty) {
		n.decide(t, true) // nothing of it concerns anybody else
		return
	}
	if !t.journaled || !n.allVoted(c) || len(n.committing) > 0 {
		return // what commits here now may have been seen, and what is lost here comes first
	}
	if t.open && !n.confirm(t) {
		return
	}
	ballot := mtm.Ballot{Node: n.cfg.ID}
	if ballot.Less(t.promised) {
		n.abort(t, mtm.Interrupted("Another node has begun to resolve the transaction."))
		return
	}
	if !t.open {
		t.payload.Data = nil // nobody needs it from here any more: all have it
	}
	n.accept(t, ballot, true)
	c.accepts = mtm.Nodes(n.cfg.ID)
	if t.isOffered() {
		c.accepts = c.accepts.Union(c.votes) // T2
	} else {
		n.sendAll(t.acceptors.Minus(n.keptOut(t)), mtm.Accept{GID: t.gid, Ballot: ballot, Commit: true, Acceptors: t.acceptors})
	}
	n.countPrecommit(t)
}

func (n *Node) allVoted(c *coord) bool {
	votes := c.votes.With(n.cfg.ID)
	if n.cfg.Plant.MajorityPrepare {
		return votes.IsMajorityOf(c.members)
	}
	return votes.Contains(c.members)
}

func (n *Node) countPrecommit(t *txn) {
	if t.outcome == undecided && n.quorum(t, t.coord.accepts.With(n.cfg.ID)) {
		n.decide(t, !t.coord.withdrawn)
	}
}

// abort gives up an own transaction that was not precommitted, unless it can outlast the cause (carry.go).
func (n *Node) abort(t *txn, why *mtm.Error) {
	if !why.NodeFault || !n.mayWait(t) {
		n.fail(t, why)
	}
}

// fail is abort whatever the cause. A group of one passes on to its part what is not the fault of a node.
func (n *Node) fail(t *txn, why *mtm.Error) {
	if t.coord == nil || t.outcome != undecided || !t.accepted.IsZero() || n.plantedAbort(t, why) {
		return
	}
	if c := t.coord; len(c.parts) == 1 && c.parts[0].failure == nil && !why.NodeFault && !c.withdrawn {
		c.parts[0].failure, c.parts[0].coord.lostTo = why, c.lostTo
	}
	switch {
	case t.coord.group != nil:
		n.abortPart(t, why)
	case t.isOffered() && !n.cfg.Plant.AbortAlone:
		n.withdraw(t, why)
	default:
		t.failure = why
		n.decide(t, false)
	}
}

func (n *Node) cancelled(ev Cancelled) {
	t, why := n.txnOrPart(ev.GID), ev.Err
	if why == nil {
		why = &mtm.Error{Code: mtm.CodeQueryCanceled, Msg: "canceling statement due to user request"}
	}
	if t != nil {
		n.abort(t, why)
	}
}

func (n *Node) drop(p mtm.Payload) {
	if p.Spill != "" {
		n.do(DropPayload{Spill: p.Spill})
	}
}
