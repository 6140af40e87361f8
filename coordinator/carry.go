package coordinator

import (
	"cmp"
	"fmt"
	"slices"

	"mtm"
)

// This file lets a commit outlive the fault of another node (S11). The argument is in docs/design.md.
//
//   - R1. A transaction that may be proposed again never leaves under its own GID, but in a group, alone if need be.
//   - R2. It leaves again only when its last group is decided aborted, and rolled back on all members.
//   - R3. It enters a generation only on a donor, where its locks have met all that was committed meanwhile.
//   - R4. Another node calls it aborted only when its origin can no longer propose it.

const (
	firstPause = 10 // milliseconds before the third attempt; the second has none
	maxPause   = 500
	freeTries  = 2 // a further attempt that a member is unable to apply counts against Config.CarryFor, like the time between attempts
)

// CarryPlant names faults for the simulator.
type CarryPlant struct {
	SentAsPart   bool // against R1: what was sent alone, and aborted, becomes a part
	Undecided    bool // against R2: parts leave while their group is being withdrawn
	Survivors    bool // against S5: the old instance commits on the votes of those that are left
	NoDonor      bool // against R3
	TellsAborted bool // against R4
	OwnGen       bool // the parts of a group are taken to have its generation
	MixedGens    bool // parts of several generations are joined
	LostAborts   bool // the loss of a peer fails the transaction
	AsConflict   bool // so does a member's refusal for a fault of its own
	WithOld      bool // it is done although a node is of an older release
}

// attempts is what an origin knows of the groups that a transaction has been in.
type attempts struct {
	count      uint64
	cause      *mtm.Error  // why the last one ended
	refusers   mtm.NodeSet // that have refused one for faults of their own
	began      uint64      // when the first left
	left       uint64      // when the last did, or was last counted
	outvotedAt uint64      // when a majority first prepared one that a member could not
	notBefore  uint64
	fewest     int    // members that it has waited with
	waited     uint64 // milliseconds before since
	since      uint64 // when the present wait began; 0: it does not wait
}

// carryPossible reports whether all configured nodes understand R1 and R4.
func (n *Node) carryPossible() bool {
	all := n.gen.Configured
	return n.m != nil && n.cfg.CarryFor > 0 && all.Len() > 1 && (n.able.carry.With(n.cfg.ID).Contains(all) || n.cfg.Plant.Carry.WithOld)
}

// mayEnter is R3 for an own transaction.
func (n *Node) mayEnter(t *txn) bool {
	donor := !n.stale(t) || n.gen.Members.Has(n.cfg.ID) && n.m.IsDonor() || n.cfg.Plant.Carry.NoDonor
	return n.carryPossible() && donor && !n.m.Detached() && !n.ofEarlierEpoch(t.gid)
}

// unsent reports whether t is a client's transaction of this node that no other node knows by its GID.
func (t *txn) unsent() bool {
	return t.coord != nil && t.coord.permitted && !t.coord.isGroup && !t.journaled && t.outcome == undecided
}

// mayWait reports whether t can outlast a fault, as far as is known before its capture. On the minority's side it would wait in vain.
func (n *Node) mayWait(t *txn) bool {
	all := n.gen.Configured
	quorum := n.up().IsMajorityOf(all) || n.cfg.Referee && all.Len() == 2 || n.sole() || n.cfg.Plant.Carry.NoDonor
	return t.unsent() && !t.open && n.mayEnter(t) && quorum && !n.leaving
}

// obstacle says why nothing can leave now; nil: it can.
func (n *Node) obstacle() *mtm.Error {
	if !n.online() {
		return n.movedOn()
	}
	if missing := n.gen.Members.Minus(n.up()); missing != 0 {
		return mtm.Interrupted(fmt.Sprintf("Nodes %v are out of reach.", missing))
	}
	return nil
}

func (n *Node) movedOn() *mtm.Error {
	return mtm.Interrupted(fmt.Sprintf("The cluster moved on to %v.", n.gen))
}

// hopeless says why a transaction that waits to leave must fail; nil: it need not. obstacle is that of the moment.
func (n *Node) hopeless(t *txn, obstacle *mtm.Error) *mtm.Error {
	a := &t.coord.attempts
	if members := n.gen.Members.Len(); a.fewest == 0 || members < a.fewest { // one sick node may have hidden the next
		a.fewest, a.waited, a.since, a.outvotedAt = members, 0, 0, 0
	}
	if a.since == 0 && (obstacle != nil || a.count > 0 || n.queue.starved) {
		a.since = n.now
	}
	switch {
	case n.stale(t) && !n.mayEnter(t):
		return n.movedOn()
	case obstacle != nil && !n.mayWait(t):
		return obstacle
	case n.carryPossible() && a.since != 0 && a.waited+n.now-a.since >= n.cfg.CarryFor:
		return cmp.Or(obstacle, a.cause, n.movedOn())
	}
	return nil
}

// leaves notes that another attempt begins.
func (a *attempts) leaves(now uint64) {
	if a.since != 0 {
		a.waited, a.since = a.waited+now-a.since, 0
	}
	a.count, a.began, a.left = a.count+1, cmp.Or(a.began, now), now
}

// refusedBy notes for the parts of a group which member could not take it.
func (t *txn) refusedBy(member mtm.NodeID, why *mtm.Error, now uint64) {
	for _, p := range t.coord.parts {
		a := &p.coord.attempts
		if why.NodeFault {
			a.refusers = a.refusers.With(member)
		}
		if why.Unable && a.count > freeTries {
			a.waited, a.left = a.waited+now-a.left, now
		}
	}
}

// again queues a part of an aborted group (R2). It leaves alone, and can be aborted without a round trip.
func (n *Node) again(p *txn) {
	c := p.coord
	c.joinable, c.offerable = false, false
	if a := &c.attempts; a.count > 1 {
		a.notBefore = n.now + min(uint64(firstPause)<<min(a.count-2, 16), maxPause)
	}
	n.queue.txns = append(n.queue.txns, p)
}

// MayCheckpoint is false while a part waits that only an aborted group names: the journal would forget it, and could remove its spill file.
func (n *Node) MayCheckpoint() bool {
	return !slices.ContainsFunc(n.queue.txns, func(t *txn) bool { return t.coord.attempts.count > 0 })
}

// mayReturn is R4 for a transaction that is in no group here. Once all members are online without its origin, that is no donor again.
func (n *Node) mayReturn(gid mtm.GID) bool {
	if gid.Origin == n.cfg.ID || n.cfg.CarryFor == 0 || n.ofEarlierEpoch(gid) || n.cfg.Plant.Carry.TellsAborted {
		return false
	}
	return n.gen.Members.Has(gid.Origin) || !n.m.OnlinePeers().Contains(n.gen.Members)
}

// plantedAbort has the faults of CarryPlant that replace an abort. It reports whether one has.
func (n *Node) plantedAbort(t *txn, why *mtm.Error) bool {
	switch plant, c := n.cfg.Plant.Carry, t.coord; {
	case !why.NodeFault || !t.journaled:
	case plant.Survivors && !t.isOffered():
		c.members = c.members.Intersect(n.up())
		n.tryPrecommit(t)
		return !t.accepted.IsZero()
	case plant.Undecided && c.isGroup && t.isOffered():
		n.takeApart(t, true)
	case plant.SentAsPart && !c.isGroup && c.permitted && !t.open:
		n.sendAll(c.sent, mtm.Decided{GID: t.gid})
		t.journaled, c.queued = false, true
		n.again(t)
		return true
	}
	return false
}
