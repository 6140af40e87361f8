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
type AskNumber struct{}

// Numbered answers AskNumber, in its place among the Permitted. A zero GID says that the gate is closed or has no number left.
type Numbered struct {
	GID mtm.GID
}

func (AskNumber) action() {}
func (Numbered) event()   {}

// groupBytes bounds the payload of a group.
const groupBytes = 256 << 10

// abilities are the peers that had a feature when they were last up.
type abilities struct {
	groups, oneTrip mtm.NodeSet
}

func (a *abilities) note(ev PeerUp) {
	a.groups, a.oneTrip = a.groups.Without(ev.Node), a.oneTrip.Without(ev.Node)
	if ev.Groups {
		a.groups = a.groups.With(ev.Node)
	}
	if ev.OneTrip {
		a.oneTrip = a.oneTrip.With(ev.Node)
	}
}

// queue holds this node's transactions between their capture and their journal record.
type queue struct {
	txns  []*txn // in the order of capture
	under *txn   // what left last
	left  uint64 // when it did
	next  *txn   // what was permitted last
	asked bool   // AskNumber is under way
	wary  int    // so many more transactions leave at once, alone, and can be aborted alone
}

// groupsPossible reports whether all configured nodes understand groups: one that is away will recover them.
func (n *Node) groupsPossible() bool {
	return n.cfg.Joiner != nil && n.gen.Members.Len() > 1 && n.able.groups.With(n.cfg.ID).Contains(n.gen.Configured)
}

// enqueue reports whether t goes through the queue.
func (n *Node) enqueue(t *txn) bool {
	q := &n.queue
	if q.wary > 0 {
		q.wary--
		return false
	}
	if n.m == nil || t.payload.Flags&^mtm.PayloadWaitLocal != 0 || t.payload.Spill != "" {
		return false
	}
	t.coord.joinable = n.groupsPossible() && n.cfg.Joiner.Joinable(t.payload)
	if !t.coord.joinable && !n.oneTripPossible() {
		return false
	}
	t.coord.queued = true
	q.txns = append(q.txns, t)
	return true
}

// sawConflict turns groups and offers off for a while: both make an abort cost a round trip, with the rows locked.
func (n *Node) sawConflict() { n.queue.wary = n.cfg.Wary }

// driveQueue sends what may leave. Nothing leaves before its PREPARE was answered: a restart must find it in PostgreSQL.
func (n *Node) driveQueue() {
	q := &n.queue
	if len(q.txns) == 0 {
		return
	}
	var first *txn
	ready := 0
	for _, t := range q.txns {
		switch {
		case t.outcome != undecided || !t.coord.prepared:
		case !t.coord.joinable:
			n.sendOut(t, n.oneTripPossible())
		default:
			if ready++; first == nil {
				first = t
			}
		}
	}
	switch {
	case ready == 0 || q.asked || n.holdsBack() && ready < mtm.MaxParts:
	case ready == 1:
		n.sendUnit(first)
	default:
		q.asked = true
		n.ready.Start = append(n.ready.Start, AskNumber{})
	}
	q.tidy()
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

func (n *Node) sendUnit(t *txn) {
	n.queue.under, n.queue.left = t, n.now
	n.sendOut(t, n.oneTripPossible())
}

// numbered makes a group of what is ready. Without a number, or without company, each leaves alone.
func (n *Node) numbered(gid mtm.GID) {
	q := &n.queue
	q.asked = false
	defer q.tidy()
	var ready []*txn
	for _, t := range q.txns {
		if t.outcome == undecided && t.coord.prepared && t.coord.joinable {
			ready = append(ready, t)
		}
	}
	joins := func(t *txn) bool { return n.mayJoin(ready[0], t) }
	for len(ready) > 1 && !slices.ContainsFunc(ready[1:], joins) {
		n.sendUnit(ready[0])
		ready = ready[1:]
	}
	if !gid.IsZero() {
		n.next = max(n.next, gid.Seq+1)
		n.extendReserve()
		if parts := fitting(ready, gid, joins); len(parts) > 1 {
			n.sendUnit(n.newGroup(gid, parts))
			if len(parts) < len(ready) {
				q.under = nil
			}
			return
		}
		n.seenOf(gid.Origin).hear(gid.Seq)
		n.seenOf(gid.Origin).decided(gid.Seq)
	}
	for _, t := range ready {
		n.sendUnit(t)
	}
}

// mayJoin reports whether two transactions are of one database (G4). What is not of the first one's follows its group at once.
func (n *Node) mayJoin(a, b *txn) bool {
	return a.payload.Database == b.payload.Database || n.cfg.Plant.MixedGroup
}

// fitting picks, of those that joins accepts, the ones that fit into one group of that name.
func fitting(ready []*txn, group mtm.GID, joins func(*txn) bool) (parts []*txn) {
	first := group.Seq
	for _, t := range ready {
		if joins(t) {
			first = min(first, t.gid.Seq)
		}
	}
	room := groupBytes
	for _, t := range ready {
		if size := len(t.payload.Data); joins(t) && t.gid.Gen == group.Gen && t.gid.Seq < min(group.Seq, first+mtm.MaxParts) && size <= room {
			parts, room = append(parts, t), room-size
		}
	}
	return parts
}
