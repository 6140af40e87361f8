package coordinator

import (
	"slices"

	"mtm"
)

// This file decides how a captured transaction leaves its origin: at once, or in a group with those that were captured while the
// previous one was under way; and with or without PayloadOneTrip. A lone transaction waits for nothing.

// Joiner makes one payload of several. It must be pure.
type Joiner interface {
	// Joinable reports whether p changes or locks rows and nothing else, so that it means the same next to others.
	Joinable(p mtm.Payload) bool
	// Join is a payload with the changes of all parts, in their order.
	Join(parts []mtm.Payload) mtm.Payload
}

// AskNumber asks the gate for a GID for a group. It is no permit, and is not released. → Numbered.
type AskNumber struct {
	Gen uint64 // if the gate was last opened for this generation, it may be closed now
}

// Numbered answers AskNumber, in its place among the Permitted. A zero GID says that the gate has no number for that generation.
type Numbered struct {
	GID mtm.GID
}

func (AskNumber) action() {}
func (Numbered) event()   {}

// groupBytes bounds the payload of a group.
const groupBytes = 256 << 10

// abilities are the peers that had a feature when they were last up.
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

// queue holds this node's transactions between their capture and their journal record.
type queue struct {
	txns    []*txn // in the order of capture
	under   *txn   // what left last
	left    uint64 // when it did
	next    *txn   // what was permitted last
	asked   bool   // AskNumber is under way
	starved bool   // the gate has no number before it opens
	wary    int    // so many more transactions leave at once, alone, and can be aborted alone
}

// groupsPossible reports whether all configured nodes understand groups: one that is away will recover them.
func (n *Node) groupsPossible() bool {
	return n.cfg.Joiner != nil && n.gen.Members.Len() > 1 && n.able.groups.With(n.cfg.ID).Contains(n.gen.Configured)
}

// enqueue reports whether t goes through the queue. flags are those that it was captured with.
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

// sawConflict turns groups and offers off for a while: both make an abort cost a round trip, with the rows locked.
func (n *Node) sawConflict() { n.queue.wary = n.cfg.Wary }

// driveQueue sends what may leave. Nothing leaves before its PREPARE was answered: a restart must find it in PostgreSQL.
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
	for q.tidy(); obstacle == nil && !q.asked; q.tidy() {
		unit, more := n.nextUnit(n.holdsBack())
		switch {
		case unit == nil, q.starved && n.carryPossible():
			return
		case n.carryPossible() || len(unit) > 1 && !q.starved: // R1
			q.asked = true
			n.ready.Start = append(n.ready.Start, AskNumber{Gen: n.gen.Num})
		default:
			n.sendUnit(unit[0], unit[0], more || len(unit) > 1)
		}
	}
}

// nextUnit is what leaves next, together. more: others could not join it, and follow at once. With hold, what may join others waits.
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
	unit = fitting(ready, func(t *txn) bool { return n.mayJoin(ready[0], t) })
	return unit, len(unit) < len(ready)
}

// tidy forgets what has left or ended.
func (q *queue) tidy() {
	q.txns = slices.DeleteFunc(q.txns, func(t *txn) bool { return t.outcome != undecided || t.journaled || t.coord.group != nil })
}

// crowdLingers is for how many times Config.Linger the queue may wait while others are about to join.
const crowdLingers = 3

// holdsBack reports whether the queue waits for what left last: for its votes, and while others are about to join, also for its
// commit on the members. Those waits are bounded, for it may be blocked.
func (n *Node) holdsBack() bool {
	q := &n.queue
	t := q.under
	switch {
	case t == nil || t.outcome == aborted || t.coord.withdrawn:
		return false
	case t.outcome == undecided && n.now < q.left+n.cfg.Linger:
		return true
	}
	return q.awaitsAnother() && !t.coord.done.With(n.cfg.ID).Contains(t.coord.members) && n.now < q.left+crowdLingers*n.cfg.Linger
}

// awaitsAnother reports whether the transaction that was permitted last has yet to be prepared or captured. An earlier one that is slow
// delays nobody.
func (q *queue) awaitsAnother() bool {
	t := q.next
	return t != nil && t.outcome == undecided && !t.journaled && (!t.coord.queued || !t.coord.prepared)
}

// sendUnit sends t, which is first or its group.
func (n *Node) sendUnit(t, first *txn, more bool) {
	if q := &n.queue; more {
		q.under = nil
	} else if first.coord.joinable {
		q.under, q.left = t, n.now
	}
	n.sendOut(t, first.coord.offerable && n.oneTripPossible())
}

// numbered makes a group of what is ready.
func (n *Node) numbered(gid mtm.GID) {
	q := &n.queue
	if gid.IsZero() {
		if q.asked, q.starved = n.gateOpen, !n.gateOpen; q.asked {
			n.do(AskNumber{Gen: n.gen.Num}) // behind the OpenGate, which waits for the journal
		}
		return
	}
	q.asked = false
	n.next = max(n.next, gid.Seq+1)
	n.extendReserve()
	unit, more := n.nextUnit(false)
	if gid.Gen == n.gen.Num && n.obstacle() == nil && (len(unit) > 1 || len(unit) == 1 && n.carryPossible()) {
		n.sendUnit(n.newGroup(gid, unit), unit[0], more)
		q.tidy()
		return
	}
	n.seenOf(gid.Origin).hear(gid.Seq)
	n.seenOf(gid.Origin).decided(gid.Seq)
}

// mayJoin is G4.
func (n *Node) mayJoin(a, b *txn) bool {
	return (a.payload.Database == b.payload.Database || n.cfg.Plant.MixedGroup) && (a.gid.Gen == b.gid.Gen || n.cfg.Plant.Carry.MixedGens)
}

// fitting picks, of those that joins accepts, the ones that fit into one group.
func fitting(ready []*txn, joins func(*txn) bool) (parts []*txn) {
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
