package coordinator

import (
	"cmp"
	"fmt"
	"slices"

	"mtm"
)

// This file lets a client's commit survive the failure of another node (S11): the origin keeps the transaction prepared, and proposes it again in
// a new group. docs/design.md has the safety argument.
//
//   - R1. A transaction that may be proposed again is never sent under its own GID, but in a group, if need be a group of one.
//   - R2. The transaction is sent again only when its last group is decided as aborted, and is rolled back on all members.
//   - R3. The transaction enters a later generation only if its origin is a donor, which has prepared every commit since then while the
//     transaction held its locks.
//   - R4. Another node reports the transaction as aborted only when its origin can no longer propose it.

const (
	firstPause = 10 // firstPause is the backoff before a transaction's third attempt, in milliseconds. The second attempt has none.
	maxPause   = 500
	// freeTries is how many attempts a member may fail to apply before their duration counts against Config.CarryFor, as the time
	// between attempts does.
	freeTries = 2
)

// CarryPlant holds bugs that the simulator can inject into the rules for proposing a transaction again, to check that it finds them.
type CarryPlant struct {
	SentAsPart   bool // SentAsPart reuses a transaction that was sent under its own GID, and aborted, as a part of a group (breaks R1).
	Undecided    bool // Undecided sends the parts of a group again while the group's offer is still being withdrawn (breaks R2).
	Survivors    bool // Survivors commits a transaction with the votes of only those members that are still connected (breaks S5).
	NoDonor      bool // NoDonor lets a transaction enter a later generation on a node that is not a donor (breaks R3).
	TellsAborted bool // TellsAborted reports a transaction as aborted while its origin may still propose it again (breaks R4).
	OwnGen       bool // OwnGen does not record the generation of a group's parts, so they are assumed to have the group's.
	MixedGens    bool // MixedGens puts transactions of different generations into one group.
	LostAborts   bool // LostAborts fails a transaction when a peer is lost, instead of proposing it again.
	AsConflict   bool // AsConflict fails a transaction when a member refuses it because of that member's own fault.
	WithOld      bool // WithOld proposes transactions again although a node runs an older release that does not support it.
}

// attempts is the origin's record of its attempts to commit one transaction, each in a different group. Times are in milliseconds.
type attempts struct {
	count      uint64
	cause      *mtm.Error  // cause is why the last attempt was aborted.
	refusers   mtm.NodeSet // refusers are the members that refused an attempt because of a fault of their own.
	began      uint64      // began is when the first attempt was sent.
	left       uint64      // left is when the last attempt was sent, or when its duration was last added to waited.
	outvotedAt uint64      // outvotedAt is when a majority first prepared an attempt that some member could not apply.
	notBefore  uint64
	fewest     int    // fewest is the smallest number of members that a generation has had while the transaction waited.
	waited     uint64 // waited is the time counted against Config.CarryFor so far, without the current wait.
	since      uint64 // since is when the current wait began, or 0 if the transaction is not waiting.
}

// carryPossible reports whether this node may propose a transaction again after another node's failure. All configured nodes must
// support that feature (R1, R4).
func (n *Node) carryPossible() bool {
	all := n.gen.Configured
	return n.m != nil && n.cfg.CarryFor > 0 && all.Len() > 1 && (n.able.carry.With(n.cfg.ID).Contains(all) || n.cfg.Plant.Carry.WithOld)
}

// mayEnter reports whether this node may propose its own transaction t in the current generation. If t began in an earlier generation, this node
// must be a donor, that is, hold all earlier commits (R3).
func (n *Node) mayEnter(t *txn) bool {
	donor := !n.stale(t) || n.gen.Members.Has(n.cfg.ID) && n.m.IsDonor() || n.cfg.Plant.Carry.NoDonor
	return n.carryPossible() && donor && !n.m.Detached() && !n.ofEarlierEpoch(t.gid)
}

// unsent reports whether t is a client's transaction of this node that no other node knows by its GID.
func (t *txn) unsent() bool {
	return t.coord != nil && t.coord.permitted && !t.coord.isGroup && !t.journaled && t.outcome == undecided
}

// mayWait reports whether t may stay prepared until another node's failure is resolved, judging only by what is known before t is decoded. It is
// false on a node that is cut off from the majority, where t would wait in vain.
func (n *Node) mayWait(t *txn) bool {
	all := n.gen.Configured
	quorum := n.up().IsMajorityOf(all) || n.cfg.Referee && all.Len() == 2 || n.sole() || n.cfg.Plant.Carry.NoDonor
	return t.unsent() && !t.open && n.mayEnter(t) && quorum && !n.leaving
}

// obstacle returns the reason why this node cannot send transactions now (it is not online, or a member is unreachable), or nil if it can.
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

// hopeless returns the error with which a transaction that waits to be sent must fail, or nil if it may keep waiting. It also starts the clock of
// that wait. obstacle is the current result of Node.obstacle.
func (n *Node) hopeless(t *txn, obstacle *mtm.Error) *mtm.Error {
	a := &t.coord.attempts
	// Restart the time limit when a member is excluded: one faulty node may have hidden another.
	if members := n.gen.Members.Len(); a.fewest == 0 || members < a.fewest {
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

// leaves records that a new attempt to commit the transaction is sent now, which ends the current wait.
func (a *attempts) leaves(now uint64) {
	if a.since != 0 {
		a.waited, a.since = a.waited+now-a.since, 0
	}
	a.count, a.began, a.left = a.count+1, cmp.Or(a.began, now), now
}

// refusedBy records, in each part of group t, that member has refused the group with the error why.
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

// again queues a part of an aborted group to be proposed again, with backoff (R2). The part is sent in a group of its own and without a
// one-round-trip offer, so the origin can abort it without asking another node.
func (n *Node) again(p *txn) {
	c := p.coord
	c.joinable, c.offerable = false, false
	if a := &c.attempts; a.count > 1 {
		a.notBefore = n.now + min(uint64(firstPause)<<min(a.count-2, 16), maxPause)
	}
	n.queue.txns = append(n.queue.txns, p)
}

// MayCheckpoint reports whether the journal may be checkpointed. It is false while a transaction waits to be proposed again: only its aborted
// group's record names it, so a checkpoint would drop it, and its spill file could be removed.
func (n *Node) MayCheckpoint() bool {
	return !slices.ContainsFunc(n.queue.txns, func(t *txn) bool { return t.coord.attempts.count > 0 })
}

// mayReturn reports whether another node may still propose its transaction gid again, so that this node must not report it as
// aborted (R4). gid must be in no group that is known here. Once all members of a generation without the origin are online, the
// origin is no longer a donor, and cannot propose it.
func (n *Node) mayReturn(gid mtm.GID) bool {
	if gid.Origin == n.cfg.ID || n.cfg.CarryFor == 0 || n.ofEarlierEpoch(gid) || n.cfg.Plant.Carry.TellsAborted {
		return false
	}
	return n.gen.Members.Has(gid.Origin) || !n.m.OnlinePeers().Contains(n.gen.Members)
}

// plantedAbort runs the injected bugs of CarryPlant that act when t is aborted. It reports whether one of them has replaced the abort.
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
