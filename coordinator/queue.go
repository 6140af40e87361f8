package coordinator

import (
	"slices"

	"mtm"
)

// This file decides how a node sends its client's decoded transaction to the other members. It goes at once, or in a batch (a group) with others
// that were decoded while the previous one was in flight. It commits in two round trips, or in one, for which this node sends its own vote along
// (PayloadOneTrip). A lone transaction is sent without delay.

// Joiner merges the payloads of several transactions into the payload of one group. Its methods must have no side effects.
type Joiner interface {
	// Joinable reports whether p only changes or locks rows, so that it has the same effect when it is merged with other payloads.
	Joinable(p mtm.Payload) bool
	// Join returns a payload with the changes of all parts, in their order.
	Join(parts []mtm.Payload) mtm.Payload
}

// AskNumber is the state machine's request for a GID for a batch of transactions that commit as one. The part of mtmd that allocates all GIDs answers
// with the event Numbered. Unlike a client's commit, the batch does not count against the limit on commits in progress.
type AskNumber struct {
	// Gen is the number of the cluster membership (generation) for which the batch needs a GID. If this node last admitted commits under Gen, it gets
	// one even while new commits are paused, since those already admitted must still be sent in batches.
	Gen uint64
}

// Numbered delivers the GID that was requested (AskNumber) for a batch of transactions that commit as one. The state machine must get all GIDs, of
// batches and of clients' commits (Permitted), in ascending order. The GID is zero if the membership has changed since the request, or the reserved
// sequence numbers are used up.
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
	// under is the transaction, or batch of transactions, that was last sent to the members. Until they have voted on it, and sometimes until they
	// have committed it, later transactions wait briefly, so that they can be sent together.
	under *txn
	// left is when this node last sent a transaction, or a batch of them, to the members. Later transactions wait for a limited time from then, so
	// that several can be sent as one batch.
	left uint64
	// next is the client's transaction that most recently began to commit. The queue may wait for it, so that it can join the next group.
	next *txn
	// asked is true while this node waits for the GID under which it will send its next batch of transactions. The part of mtmd that numbers all
	// commits allocates it (AskNumber).
	asked bool
	// starved is true if this node was refused a GID for a batch of transactions while new commits are paused, as during a change of membership. It
	// then sends no batch, and does not ask again, until commits are admitted again.
	starved bool
	// wary is how many more transactions are sent singly and committed in two round trips, after a recent conflict between nodes. Another conflict
	// is then likely, and a batch or a one-round-trip commit takes longer to abort, with its rows locked.
	wary int
}

// groupsPossible reports whether this node may send several transactions as one group. All configured nodes must support groups, since a node that
// is down will get them in recovery.
func (n *Node) groupsPossible() bool {
	return n.cfg.Joiner != nil && n.gen.Members.Len() > 1 && n.able.groups.With(n.cfg.ID).Contains(n.gen.Configured)
}

// enqueue adds a client's decoded transaction t to the send queue, and reports whether it did; if not, the caller sends t at once. t is queued if it
// may be batched, committed in one round trip, or retried after a node failure. A restart must then find t prepared in PostgreSQL, so the queue waits
// for t's PREPARE TRANSACTION to return, which decoding can outrun. flags are t's payload flags.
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
		// Request a GID for a batch of transactions. If commits can be retried after a node failure, even a lone transaction is sent as a batch: the
		// other nodes then abort only the batch's GID, while the transaction stays prepared here for the next attempt (rule R1 in carry.go).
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

// maxLingers bounds how long ready transactions wait to be sent in one batch with another that is already being prepared or decoded. Its unit is
// Config.Linger, the limit when no other is expected, which is 10 ms by default.
const maxLingers = 3

// waitsForPrevious reports whether the queued transactions should wait for the batch that was sent last, so that more can be sent together. They
// wait for the votes on that batch. They also wait for its commit on the members, but only while another transaction is about to be queued, which
// makes the longer wait worthwhile. Both waits are bounded, because that batch may be blocked.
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

// awaitsAnother reports whether the client's transaction that began to commit last has yet to be prepared or decoded. The transactions that are
// ready may then wait, in order to be sent in one batch with it. Earlier transactions are ignored, so that a slow one does not delay the others.
func (q *queue) awaitsAnother() bool {
	t := q.next
	return t != nil && t.outcome == undecided && !t.journaled && (!t.coord.queued || !t.coord.prepared)
}

// sendUnit sends t, which is the transaction first or a batch that begins with it, to the members. Later transactions normally pile up until the votes
// on t arrive, and form the next batch. If more is true, they follow at once, because they only did not fit into t.
func (n *Node) sendUnit(t, first *txn, more bool) {
	if q := &n.queue; more {
		q.under = nil
	} else if first.coord.joinable {
		q.under, q.left = t, n.now
	}
	n.sendOut(t, first.coord.offerable && n.oneTripPossible())
}

// numbered handles the answer to AskNumber: it sends the queued, prepared transactions to the members as one batch named gid. If none can be sent now,
// it marks gid as decided, or this node would track the unused number as an undecided transaction.
func (n *Node) numbered(gid mtm.GID) {
	q := &n.queue
	if gid.IsZero() {
		if q.asked, q.starved = n.gateOpen, !n.gateOpen; q.asked {
			// The request for a batch's GID was refused because it overtook this node's own action to resume commits (OpenGate), which waits for a
			// journal sync. Ask again, queued behind that action.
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

// selectParts picks the transactions for one batch, which commits as one, from those in ready for which joins is true. Their changes must fit into
// groupBytes. Their sequence numbers must lie within mtm.MaxParts of each other, because the batch names them by a bit mask.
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
