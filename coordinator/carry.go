package coordinator

import (
	"cmp"
	"fmt"
	"slices"

	"mtm/internal/mtm"
)

// This file carries transactions, so that a client's commit survives the failure of another node (S11). docs/contributing/design.md has the safety argument.
//
//   - R1. A transaction that may be carried is never sent under its own GID, but in a group, if need be a group of one.
//   - R2. The transaction is sent again only when its last group is decided as aborted, and is rolled back on all members.
//   - R3. The transaction is sent again in a later generation only if its origin is a donor. The origin has then prepared every commit since the
//     transaction took its locks, so none of them conflicts with it.
//   - R4. Another node reports the transaction as aborted only when its origin can no longer propose it.

const (
	firstPause = 10 // firstPause is the backoff before a transaction's third attempt, in milliseconds. The second attempt has none.
	maxPause   = 500
	// freeTries is how many attempts may fail on an unable member without their duration counting against Config.CarryFor, since a large transaction
	// may take long to apply. Later failed attempts count, so that the commit fails in the end.
	freeTries = 2
)

// CarryPlant switches on deliberate bugs in the carrying of transactions, to check that the simulator finds them.
type CarryPlant struct {
	// SentAsPart is an injected bug: the first attempt is sent under the transaction's own GID. If it is aborted and the transaction is carried, the
	// peers hold a final abort for a transaction that may still commit (breaks R1).
	SentAsPart bool
	// Undecided is an injected bug: a group's parts are sent again before its abort is decided, so both attempts may commit (breaks R2).
	Undecided bool
	// Survivors is an injected bug: a transaction commits once the members that are still connected have prepared it. Safety requires that every
	// member has prepared it, connected or not (guarantee S5).
	Survivors bool
	// NoDonor is an injected bug: an origin that is no donor carries a transaction into a new generation, although a commit that it has missed may
	// conflict with that transaction (breaks R3).
	NoDonor bool
	// TellsAborted is an injected bug: a node that is asked for a transaction's outcome answers "aborted" while the origin may still carry the
	// transaction, and commit it (breaks R4).
	TellsAborted bool
	// OwnGen is an injected bug: a group omits the generation of parts that were carried from an earlier one. That number is in the parts' GIDs, so
	// the group then names the wrong transactions.
	OwnGen     bool
	MixedGens  bool // MixedGens is an injected bug: transactions that began in different generations are committed together as one group.
	LostAborts bool // LostAborts is an injected bug: a client's transaction fails when a peer is lost, instead of being carried.
	// AsConflict is an injected bug: when another node refuses a transaction because of trouble with that node or its link, the transaction fails as
	// after a conflict, instead of being carried.
	AsConflict bool
}

// attempts records how often and for how long the origin has tried to commit a transaction that it may carry. Times are in milliseconds.
type attempts struct {
	count uint64
	// cause is why the last attempt to commit the transaction was aborted. The client may get this error when the retries time out.
	cause *mtm.Error
	// refusers are the members that voted against an attempt to commit the transaction because of a fault of their own, not a conflict.
	refusers mtm.NodeSet
	began    uint64 // began is when the transaction was first sent to the other members for their votes.
	// left is when the current attempt was sent or, so that no time counts twice, when a member was last unable to apply it. If a member is unable,
	// the time since then may count against Config.CarryFor.
	left uint64
	// outvotedAt is when a member was first outvoted on the transaction. If that lasts, this node asks to exclude the member.
	outvotedAt uint64
	notBefore  uint64
	// fewest is the smallest number of members while the transaction has been carried. Each new low restarts the time limit (Config.CarryFor), since
	// a second faulty node may show only once the first is excluded.
	fewest int
	// waited is how much time the commit has lost to other nodes' failures, not counting the current wait. At Config.CarryFor, the commit fails.
	waited uint64
	// since is when the transaction began to wait for a retry, or for an obstacle such as an unreachable member to clear; 0 if it is not waiting.
	since uint64
}

// carryPossible reports whether this node may carry transactions.
func (n *Node) carryPossible() bool {
	return n.cfg.CarryFor > 0 && n.gen.Configured.Len() > 1
}

// mayEnter reports whether this node may send its prepared transaction t in the current generation. If t began in an earlier one, this node must be a
// donor, since a missed commit could conflict with t (R3).
func (n *Node) mayEnter(t *txn) bool {
	donor := !n.stale(t) || n.gen.Members.Has(n.cfg.ID) && n.m.IsDonor() || n.cfg.Plant.Carry.NoDonor
	return n.carryPossible() && donor && !n.m.Detached() && !n.ofEarlierEpoch(t.gid)
}

// unsent reports whether t is an undecided transaction of a client of this node that was never sent under its own GID. It may have been sent as a
// part of a group.
func (t *txn) unsent() bool {
	return t.coord != nil && t.coord.permitted && !t.coord.isGroup && !t.journaled && t.outcome == undecided
}

// mayWait reports whether a client's transaction t may stay prepared until a failed node has returned or is excluded, instead of failing at once. It
// does not look at t's payload, which may not be captured yet. It is false on a node that is cut off from the majority, where t would wait in vain.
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

// hopeless returns the error with which t, a prepared transaction that waits to be sent, must fail, or nil if it may keep waiting. It also starts the
// clock of that wait. obstacle is the result of Node.obstacle.
func (n *Node) hopeless(t *txn, obstacle *mtm.Error) *mtm.Error {
	a := &t.coord.attempts
	// Restart the time limit for retrying this commit when a member is excluded: a second faulty node may show only once the first is gone.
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

// leaves records that a new attempt is sent now. Any time for which it was held up, as by an obstacle, counts against Config.CarryFor.
func (a *attempts) leaves(now uint64) {
	if a.since != 0 {
		a.waited, a.since = a.waited+now-a.since, 0
	}
	a.count, a.began, a.left = a.count+1, cmp.Or(a.began, now), now
}

// refusedBy records that member has voted against group t with the error why. Each part is carried separately, so each records which nodes were at
// fault, for the report of stalls, and how much of Config.CarryFor is used up.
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

// again queues the still prepared transaction p for another attempt, with backoff, after the last one was aborted (R2). That attempt has no other
// parts and no offer, so that this node can abort it on its own until all votes are in.
func (n *Node) again(p *txn) {
	c := p.coord
	c.joinable, c.offerable = false, false
	if a := &c.attempts; a.count > 1 {
		a.notBefore = n.now + min(uint64(firstPause)<<min(a.count-2, 16), maxPause)
	}
	n.queue.txns = append(n.queue.txns, p)
}

// MayCheckpoint reports whether the journal may be checkpointed, which drops the records of ended transactions. It is false while a carried
// transaction waits for its next attempt: only the record of the aborted attempt names the transaction, so a checkpoint would lose it, and its spill
// file could be removed.
func (n *Node) MayCheckpoint() bool {
	return !slices.ContainsFunc(n.queue.txns, func(t *txn) bool { return t.coord.attempts.count > 0 })
}

// mayReturn reports whether the origin may still carry transaction gid, so that this node must not report it as aborted (R4). Call it only if no
// attempt of gid is known here. Once the cluster is online without the origin, the origin may have missed conflicting commits, and so may not carry
// gid.
func (n *Node) mayReturn(gid mtm.GID) bool {
	if gid.Origin == n.cfg.ID || n.cfg.CarryFor == 0 || n.ofEarlierEpoch(gid) || n.cfg.Plant.Carry.TellsAborted {
		return false
	}
	return n.gen.Members.Has(gid.Origin) || !n.m.OnlinePeers().Contains(n.gen.Members)
}

// plantedAbort runs the deliberate bugs, enabled only by the simulator, that act when another node's failure is about to abort t. It returns true
// if a bug has instead gone on to commit t, or queued t for a retry, so that the caller must not abort it.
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
