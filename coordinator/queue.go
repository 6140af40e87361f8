package coordinator

import (
	"slices"

	"mtm/internal/mtm"
)

// This file decides how a node sends its client's captured transaction to the other members. It goes at once, or in a group with others that were
// captured while the previous one was in flight. It commits in two round trips, or in one, with an offer (PayloadOneTrip). A lone transaction is sent
// without delay.

// Joiner merges the payloads of several transactions into the payload of one group. Its methods must have no side effects.
type Joiner interface {
	// Joinable reports whether p only changes or locks rows, so that it has the same effect when it is merged with other payloads.
	Joinable(p mtm.Payload) bool
	// Join returns a payload with the changes of all parts, in their order.
	Join(parts []mtm.Payload) mtm.Payload
}

// AskNumber requests a GID for a group. The gate answers with the event Numbered. Unlike a client's commit, the group does not count against the
// limit on commits in progress.
type AskNumber struct {
	// Gen is the number of the generation for which the group needs a GID. If the gate was last open in Gen, the group gets one even while the gate
	// is closed, since the commits that it has admitted must still be sent in groups.
	Gen uint64
}

// Numbered delivers the GID that AskNumber requested. The state machine must get all GIDs, of groups and of clients' commits (Permitted), in
// ascending order. The GID is zero if the generation has changed since the request, or the reserved sequence numbers are used up.
type Numbered struct {
	GID mtm.GID
}

func (AskNumber) action() {}
func (Numbered) event()   {}

// groupBytes bounds the total size of the payloads of a group's parts.
const groupBytes = 256 << 10

// queue holds this node's transactions from their capture until they are journaled and sent to the members.
type queue struct {
	txns []*txn // txns are the transactions that wait to be sent, in the order of their capture.
	// under is the transaction or group that was sent last. Until the members have voted on it, and sometimes until they have committed it, later
	// transactions wait briefly, so that they can form a group.
	under *txn
	// left is when under was sent. Later transactions wait for a limited time from then.
	left uint64
	// next is the client's transaction that most recently began to commit. The queue may wait for it, so that it can join the next group.
	next *txn
	// asked is true while this node waits for the GID of its next group (AskNumber).
	asked bool
	// starved is true if the closed gate has refused this node a GID for a group, as during a change of generation. The node then sends no group, and
	// does not ask again, until the gate opens.
	starved bool
	// wary is how many more transactions are sent singly and committed in two round trips, after a recent conflict between nodes. Another conflict is
	// then likely, and a group or a one-trip commit takes longer to abort, with its rows locked.
	wary int
}

// groupsPossible reports whether this node may send several transactions as one group.
func (n *Node) groupsPossible() bool {
	return n.cfg.Joiner != nil && n.gen.Members.Len() > 1
}

// enqueue adds a client's captured transaction t to the queue, and reports whether it did; if not, the caller sends t at once. t is queued if it may
// be grouped, offered or carried. A restart must then find t prepared in PostgreSQL, so the queue waits for t's PREPARE TRANSACTION to return, which
// capture can outrun. flags are t's payload flags.
func (n *Node) enqueue(t *txn, flags mtm.PayloadFlags) bool {
	q, c := &n.queue, t.coord
	c.offerable = q.wary == 0 && flags&^mtm.PayloadWaitLocal == 0 && t.payload.Spill == ""
	c.joinable = c.offerable && n.groupsPossible() && n.cfg.Joiner.Joinable(t.payload)
	q.wary = max(q.wary-1, 0)
	carried := n.carryPossible() && flags&^(mtm.PayloadWaitLocal|mtm.PayloadDDL) == 0 && !n.cfg.Plant.Carry.SentAsPart
	if c.queued = carried || c.joinable || c.offerable && n.oneTripPossible(); c.queued {
		q.txns = append(q.txns, t)
	}
	return c.queued
}

// sawConflict makes the next Config.Wary transactions commit singly and in two round trips, after a conflict between nodes. Aborting a group or a
// one-trip commit costs an extra round trip, during which the rows stay locked.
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
		// Request a GID for a group. If transactions can be carried, even a lone one is sent in a group: the other nodes then abort only the group's
		// GID, while the transaction stays prepared here for the next attempt (rule R1 in carry.go).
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

// maxLingers bounds how long ready transactions wait to form a group with another that is already being prepared or captured. Its unit is
// Config.Linger, the limit when no other is expected, which is 10 ms by default.
const maxLingers = 3

// waitsForPrevious reports whether the queued transactions should wait for the group that was sent last, so that more can be sent together. They wait
// for the votes on that group. They also wait for its commit on the members, but only while another transaction is about to be queued, which makes
// the longer wait worthwhile. Both waits are bounded, because that group may be blocked.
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

// awaitsAnother reports whether the client's transaction that began to commit last has yet to be prepared or captured. The transactions that are
// ready may then wait, to form a group with it. Earlier transactions are ignored, so that a slow one does not delay the others.
func (q *queue) awaitsAnother() bool {
	t := q.next
	return t != nil && t.outcome == undecided && !t.journaled && (!t.coord.queued || !t.coord.prepared)
}

// sendUnit sends t, which is the transaction first or a group that begins with it, to the members. Later transactions normally pile up until the
// votes on t arrive, and form the next group. If more is true, they follow at once, because they only did not fit into t.
func (n *Node) sendUnit(t, first *txn, more bool) {
	if q := &n.queue; more {
		q.under = nil
	} else if first.coord.joinable {
		q.under, q.left = t, n.now
	}
	n.sendOut(t, first.coord.offerable && n.oneTripPossible())
}

// numbered handles the answer to AskNumber: it sends the queued, prepared transactions to the members as the group gid. If none can be sent now, it
// marks gid as decided, or this node would track the unused number as an undecided transaction.
func (n *Node) numbered(gid mtm.GID) {
	q := &n.queue
	if gid.IsZero() {
		if q.asked, q.starved = n.gateOpen, !n.gateOpen; q.asked {
			// The request was refused because it overtook this node's own OpenGate, which waits for a journal sync. Ask again, queued behind that
			// action.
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

// selectParts picks the parts of one group from the transactions in ready for which joins is true. Their payloads must fit into groupBytes. Their
// sequence numbers must lie within mtm.MaxParts of each other, because the group names them by a bit mask.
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
