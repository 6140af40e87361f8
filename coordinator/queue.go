package coordinator

import (
	"slices"

	"mtm"
)

// This file decides how the origin sends a decoded transaction to the members: at once, or in a group with others that were decoded while the
// previous one was in flight; and with or without a one-round-trip offer (PayloadOneTrip). A lone transaction is sent without delay.

// Joiner merges the payloads of several transactions into the payload of one group. Its methods must have no side effects.
type Joiner interface {
	// Joinable reports whether p only changes or locks rows, so that it has the same effect when it is merged with other payloads.
	Joinable(p mtm.Payload) bool
	// Join returns a payload with the changes of all parts, in their order.
	Join(parts []mtm.Payload) mtm.Payload
}

// AskNumber asks the commit gate, which numbers all commits of this node, for a GID for a group of transactions that commit as one. Unlike a
// client's commit permit, the GID needs no Release. The driver answers with Numbered.
type AskNumber struct {
	// Gen is the generation for which a GID is requested. The commit gate allocates one even while it admits no new commits, if Gen is the
	// generation for which it last admitted them.
	Gen uint64
}

// Numbered delivers the GID that was requested (AskNumber) for a group of transactions that commit as one. It must be posted in GID order with the
// Permitted events, which deliver the GIDs of clients' commits. A zero GID means that no sequence number is available for the requested generation.
type Numbered struct {
	GID mtm.GID
}

func (AskNumber) action() {}
func (Numbered) event()   {}

// groupBytes bounds the total size of the changes of the transactions that are combined into one group, to be sent and committed as one.
const groupBytes = 256 << 10

// abilities holds, for each optional protocol feature, the peers that supported it when they were last connected.
type abilities struct {
	groups, oneTrip, carry, pledges, outvotes mtm.NodeSet
}

func (a *abilities) note(ev PeerUp) {
	set := func(peers *mtm.NodeSet, has bool) {
		if *peers = peers.Without(ev.Node); has {
			*peers = peers.With(ev.Node)
		}
	}
	set(&a.groups, ev.Groups)
	set(&a.oneTrip, ev.OneTrip)
	set(&a.carry, ev.Carry)
	set(&a.pledges, ev.Pledges)
	set(&a.outvotes, ev.Outvotes)
}

// queue holds this node's transactions from their decoding until they are journaled and sent to the members.
type queue struct {
	txns []*txn // txns are the transactions that wait to be sent to the other members, in the order in which they were decoded from the WAL.
	// under is the transaction, or group of transactions, that was last sent to the members. While it is in flight, later transactions may wait, so
	// that they can be sent together.
	under *txn
	// left is when the last transaction or group was sent to the members. The time for which later transactions wait for it counts from then.
	left uint64
	// next is the client's transaction that most recently began to commit. The queue may wait for it, so that it can join the next group.
	next  *txn
	asked bool // asked is true while the queue waits for the GID that it has requested (AskNumber) for the next group of transactions.
	// starved is true if no GID can be allocated for a group of transactions until this node admits commits again (the commit gate reopens).
	starved bool
	// wary is how many more transactions are sent at once, ungrouped and without a one-round-trip offer, because of a recent conflict.
	wary int
}

// groupsPossible reports whether this node may send several transactions as one group. All configured nodes must support groups, since a node that
// is down will get them in recovery.
func (n *Node) groupsPossible() bool {
	return n.cfg.Joiner != nil && n.gen.Members.Len() > 1 && n.able.groups.With(n.cfg.ID).Contains(n.gen.Configured)
}

// enqueue adds t to the send queue if t may be grouped, committed in one round trip or proposed again, and reports whether it did. flags are the
// payload flags with which t was decoded.
func (n *Node) enqueue(t *txn, flags mtm.PayloadFlags) bool {
	q, c := &n.queue, t.coord
	c.offerable = q.wary == 0 && n.m != nil && flags&^mtm.PayloadWaitLocal == 0 && t.payload.Spill == ""
	c.joinable = c.offerable && n.groupsPossible() && n.cfg.Joiner.Joinable(t.payload)
	q.wary = max(q.wary-1, 0)
	carried := n.carryPossible() && flags&^(mtm.PayloadWaitLocal|mtm.PayloadDDL) == 0 && !n.cfg.Plant.Carry.SentAsPart
	if c.queued = carried || c.joinable || c.offerable && n.oneTripPossible(); c.queued {
		q.txns = append(q.txns, t)
	}
	return c.queued
}

// sawConflict makes the next Config.Wary transactions commit singly and in two round trips, after a conflict between nodes. Aborting a group or a
// one-round-trip commit costs an extra round trip, during which the rows stay locked.
func (n *Node) sawConflict() { n.queue.wary = n.cfg.Wary }

// driveQueue sends the queued transactions that are ready, and fails those that may wait no longer. No transaction is sent before its PREPARE
// TRANSACTION has returned, because a restart must find it in PostgreSQL.
func (n *Node) driveQueue() {
	q := &n.queue
	if len(q.txns) == 0 {
		return
	}
	obstacle := n.obstacle()
	for _, t := range q.txns {
		if why := n.hopeless(t, obstacle); why != nil {
			n.fail(t, why)
		}
	}
	for q.removeSentAndEnded(); obstacle == nil && !q.asked; q.removeSentAndEnded() {
		unit, more := n.nextUnit(n.waitsForPrevious())
		switch {
		case unit == nil, q.starved && n.carryPossible():
			return
		// Request a GID for a group. A transaction that may be proposed again after a node failure is always sent in a group, even alone, so that
		// each attempt has a GID of its own (R1).
		case n.carryPossible() || len(unit) > 1 && !q.starved:
			q.asked = true
			n.ready.Start = append(n.ready.Start, AskNumber{Gen: n.gen.Num})
		default:
			n.sendUnit(unit[0], unit[0], more || len(unit) > 1)
		}
	}
}

// nextUnit returns the queued transactions to send next, together. more is true if other ready transactions did not fit, and follow at once. If
// hold is true, transactions that may be grouped keep waiting until they fill a group.
func (n *Node) nextUnit(hold bool) (unit []*txn, more bool) {
	var ready []*txn
	for _, t := range n.queue.txns {
		switch {
		case t.outcome != undecided || !t.coord.prepared || n.now < t.coord.attempts.notBefore:
		case !t.coord.joinable:
			return []*txn{t}, false
		default:
			ready = append(ready, t)
		}
	}
	if len(ready) == 0 || hold && len(ready) < mtm.MaxParts {
		return nil, false
	}
	unit = selectParts(ready, func(t *txn) bool { return n.mayJoin(ready[0], t) })
	return unit, len(unit) < len(ready)
}

// removeSentAndEnded removes from the queue the transactions that were sent, put into a group, or decided.
func (q *queue) removeSentAndEnded() {
	q.txns = slices.DeleteFunc(q.txns, func(t *txn) bool { return t.outcome != undecided || t.journaled || t.coord.group != nil })
}

// maxLingers is the longest that the queue waits for more transactions to join a group, in multiples of Config.Linger.
const maxLingers = 3

// waitsForPrevious reports whether the next group should wait for the one that was sent last. It waits for that group's votes and, while another
// transaction is about to join the queue, also for its commit on the members. Both waits are bounded, because the previous group may be blocked.
func (n *Node) waitsForPrevious() bool {
	q := &n.queue
	t := q.under
	switch {
	case t == nil || t.outcome == aborted || t.coord.withdrawn:
		return false
	case t.outcome == undecided && n.now < q.left+n.cfg.Linger:
		return true
	}
	return q.awaitsAnother() && !t.coord.done.With(n.cfg.ID).Contains(t.coord.members) && n.now < q.left+maxLingers*n.cfg.Linger
}

// awaitsAnother reports whether the transaction that got a commit permit last has yet to be prepared or decoded. Earlier transactions are
// ignored, so that a slow one does not delay the queue.
func (q *queue) awaitsAnother() bool {
	t := q.next
	return t != nil && t.outcome == undecided && !t.journaled && (!t.coord.queued || !t.coord.prepared)
}

// sendUnit sends t to the members. t is either the transaction first, or a group that begins with first. more is true if other queued
// transactions follow at once, and must not wait for t.
func (n *Node) sendUnit(t, first *txn, more bool) {
	if q := &n.queue; more {
		q.under = nil
	} else if first.coord.joinable {
		q.under, q.left = t, n.now
	}
	n.sendOut(t, first.coord.offerable && n.oneTripPossible())
}

// numbered handles the GID that the gate has allocated for a group: it groups the transactions that are ready, and sends the group. If no group
// can be sent now, the GID is marked as decided and stays unused.
func (n *Node) numbered(gid mtm.GID) {
	q := &n.queue
	if gid.IsZero() {
		if q.asked, q.starved = n.gateOpen, !n.gateOpen; q.asked {
			// Ask for the GID again, after the action that reopens the commit gate (OpenGate). That action is still waiting for the journal sync.
			n.do(AskNumber{Gen: n.gen.Num})
		}
		return
	}
	q.asked = false
	n.next = max(n.next, gid.Seq+1)
	n.extendReserve()
	unit, more := n.nextUnit(false)
	if gid.Gen == n.gen.Num && n.obstacle() == nil && (len(unit) > 1 || len(unit) == 1 && n.carryPossible()) {
		n.sendUnit(n.newGroup(gid, unit), unit[0], more)
		q.removeSentAndEnded()
		return
	}
	n.seenOf(gid.Origin).hear(gid.Seq)
	n.seenOf(gid.Origin).decided(gid.Seq)
}

// mayJoin reports whether transactions a and b may be committed as one group: they must be of the same database and generation (G4).
func (n *Node) mayJoin(a, b *txn) bool {
	return (a.payload.Database == b.payload.Database || n.cfg.Plant.MixedGroup) && (a.gid.Gen == b.gid.Gen || n.cfg.Plant.Carry.MixedGens)
}

// selectParts picks the transactions for one group from those in ready that joins accepts. They must fit into groupBytes, and into a range of
// mtm.MaxParts sequence numbers.
func selectParts(ready []*txn, joins func(*txn) bool) (parts []*txn) {
	first := ready[0].gid.Seq
	for _, t := range ready {
		if joins(t) {
			first = min(first, t.gid.Seq)
		}
	}
	room := groupBytes
	for _, t := range ready {
		if size := len(t.payload.Data); joins(t) && t.gid.Seq < first+mtm.MaxParts && (size <= room || parts == nil) {
			parts, room = append(parts, t), room-size
		}
	}
	return parts
}
