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
	// freeTries is how many attempts to commit a transaction a member may fail to apply before the attempts' own duration counts against the time
	// limit for retries (Config.CarryFor). The time between attempts always counts.
	freeTries = 2
)

// CarryPlant holds bugs that the simulator can inject into the rules for proposing a transaction again, to check that it finds them.
type CarryPlant struct {
	// SentAsPart is an injected bug: a transaction that was sent under its own GID, and aborted, is sent again inside a group (breaks R1).
	SentAsPart bool
	// Undecided is an injected bug: the transactions of a group are sent again before the abort of that group is decided (breaks R2).
	Undecided bool
	// Survivors is an injected bug: a transaction commits with the votes of only those members that are still connected (breaks S5).
	Survivors bool
	// NoDonor is an injected bug: a node that may have missed commits proposes its transaction again in a later generation (breaks R3).
	NoDonor bool
	// TellsAborted is an injected bug: a node reports a transaction as aborted while its origin may still propose it again (breaks R4).
	TellsAborted bool
	// OwnGen is an injected bug: a group of transactions does not record the generation in which they began, so they are assumed to be of the
	// generation in which the group is sent.
	OwnGen     bool
	MixedGens  bool // MixedGens is an injected bug: transactions that began in different generations are committed together as one group.
	LostAborts bool // LostAborts is an injected bug: a client's commit fails when a peer is lost, instead of being proposed again.
	// AsConflict is an injected bug: a client's commit fails, instead of being proposed again, when a member refuses it because
	// of that member's own fault.
	AsConflict bool
	// WithOld is an injected bug: transactions are proposed again although a node runs an older release that does not support that.
	WithOld bool
}

// attempts is the origin's record of its attempts to commit one transaction, each in a different group. Times are in milliseconds.
type attempts struct {
	count uint64
	// cause is why the last attempt to commit the transaction was aborted. The client may get this error when the retries time out.
	cause *mtm.Error
	// refusers are the members that voted against an attempt to commit the transaction because of a fault of their own, not a conflict.
	refusers mtm.NodeSet
	began    uint64 // began is when the transaction was first sent to the other members for their votes.
	// left is when the transaction was last sent to the members or, if later, when the time since then was last charged to
	// its time limit for retries.
	left uint64
	// outvotedAt is when a majority first prepared the transaction while some member could not apply it. If that lasts, this node
	// asks to exclude the member.
	outvotedAt uint64
	notBefore  uint64
	// fewest is the smallest number of members that the cluster has had while the transaction waited to be sent. Each new low restarts the
	// transaction's time limit for retries.
	fewest int
	// waited is how much of its time limit for retries (Config.CarryFor) the transaction has used up, not counting the current wait.
	waited uint64
	since  uint64 // since is when the transaction began its current wait to be sent to the members, or 0 if it is not waiting.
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

// unsent reports whether t is an undecided transaction of a client of this node that was never sent to other nodes under its own GID. It may have
// been sent inside a group, which has a different GID.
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

// refusedBy records that member has voted against t, a group of clients' transactions, with the error why. Each of those transactions keeps the
// record, because they are retried separately.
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

// again queues transaction p for another attempt to commit, with backoff, after the group in which it was sent has been aborted (R2). p is then sent
// alone and by the protocol with two round trips, so this node can abort it without asking another node.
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
