package coordinator

import (
	"cmp"
	"fmt"
	"slices"

	"mtm"
)

// This file lets a client's commit survive the failure of another node (S11). The origin, the node that ran the transaction, keeps it prepared,
// and proposes it to the other nodes again in a new group: a batch of transactions that commit as one, under a GID of the batch's own.
// docs/design.md has the safety argument.
//
//   - R1. A transaction that may be proposed again is never sent under its own GID, but in a group, if need be a group of one.
//   - R2. The transaction is sent again only when its last group is decided as aborted, and is rolled back on all members.
//   - R3. The transaction is sent again after a change of membership only if its origin has missed no commit (is a donor). The origin has then
//     prepared every commit since the transaction took its locks, so none of them conflicts with it.
//   - R4. Another node reports the transaction as aborted only when its origin can no longer propose it.

const (
	firstPause = 10 // firstPause is the backoff before a transaction's third attempt, in milliseconds. The second attempt has none.
	maxPause   = 500
	// freeTries is how many attempts to commit a transaction may fail on another node without their duration counting against the time limit for
	// retries (Config.CarryFor), since a large one may take long to apply. Later failed attempts count, so that the commit fails in the end.
	freeTries = 2
)

// CarryPlant switches on deliberate bugs, to check that the simulator finds them. They break the rules by which a node keeps a client's transaction
// prepared when another node fails during the commit, and later sends it to the other nodes again.
type CarryPlant struct {
	// SentAsPart is an injected bug: a commit's first attempt is sent to the other nodes under the transaction's own GID, although each attempt needs
	// a GID of its own. If it is aborted and retried, they hold a final abort for a transaction that may still commit (breaks rule R1).
	SentAsPart bool
	// Undecided is an injected bug: a batch of transactions is sent to the other nodes a second time before the abort of the first attempt is
	// decided, so both attempts may commit (breaks rule R2).
	Undecided bool
	// Survivors is an injected bug: a transaction commits once the members that are still connected have prepared it. Safety requires that every
	// member has prepared it, connected or not (guarantee S5).
	Survivors bool
	// NoDonor is an injected bug: after a change of membership, a node retries the commit of its prepared transaction although it may have missed
	// other commits meanwhile, which may conflict with that transaction (breaks rule R3).
	NoDonor bool
	// TellsAborted is an injected bug: a node that is asked for a transaction's outcome answers "aborted" while the node that ran the transaction
	// may still retry the commit, and succeed (breaks rule R4).
	TellsAborted bool
	// OwnGen is an injected bug: a batch of transactions that is resent after a change of membership omits the number of the old membership
	// (generation). That number is part of the transactions' GIDs, so the batch then names the wrong transactions.
	OwnGen     bool
	MixedGens  bool // MixedGens is an injected bug: transactions that began in different generations are committed together as one group.
	LostAborts bool // LostAborts is an injected bug: a client's commit fails when a peer is lost, instead of being proposed again.
	// AsConflict switches on a deliberate bug for the simulator. When another node refuses a transaction because of trouble with that node or its
	// link, the client's commit fails as after a conflict, instead of being retried.
	AsConflict bool
	// WithOld is an injected bug: a node retries a commit after another node's failure even if some node runs an older release, instead of failing it.
	// That release knows no retries, and may tell a client that the transaction is aborted while it can still commit.
	WithOld bool
}

// attempts records how often and for how long this node has tried to commit one of its clients' transactions. After another node's failure the
// transaction stays prepared, and is sent to the members again under a new GID. Times are in milliseconds.
type attempts struct {
	count uint64
	// cause is why the last attempt to commit the transaction was aborted. The client may get this error when the retries time out.
	cause *mtm.Error
	// refusers are the members that voted against an attempt to commit the transaction because of a fault of their own, not a conflict.
	refusers mtm.NodeSet
	began    uint64 // began is when the transaction was first sent to the other members for their votes.
	// left is when the current attempt to commit was sent or, so that no time counts twice, when a member last failed to apply it. If a member fails
	// to apply it, the time since then may count against the time limit for retries.
	left uint64
	// outvotedAt is when a majority first prepared the transaction while some member could not apply it. If that lasts, this node
	// asks to exclude the member.
	outvotedAt uint64
	notBefore  uint64
	// fewest is the smallest number of members that the cluster has had while this commit was being retried after node failures. Each new low restarts
	// the time limit for those retries, since a second faulty node may show only once the first is excluded.
	fewest int
	// waited is how much time the commit has lost to other nodes' failures, not counting the current wait. At Config.CarryFor, the commit fails.
	waited uint64
	// since is when the transaction began to wait for a retry, or for an obstacle such as an unreachable member to clear; 0 if it is not waiting.
	since uint64
}

// carryPossible reports whether this node may retry a commit that another node's failure has interrupted, by sending the still prepared transaction
// to the members again. All configured nodes must support that, or one might report the transaction as aborted too early (rules R1 and R4, above).
func (n *Node) carryPossible() bool {
	all := n.gen.Configured
	return n.m != nil && n.cfg.CarryFor > 0 && all.Len() > 1 && (n.able.carry.With(n.cfg.ID).Contains(all) || n.cfg.Plant.Carry.WithOld)
}

// mayEnter reports whether this node may send its prepared transaction t to the current members for their votes. If the membership has changed
// since t began, this node must have missed no commit (be a donor), since a missed commit could conflict with t (rule R3, above).
func (n *Node) mayEnter(t *txn) bool {
	donor := !n.stale(t) || n.gen.Members.Has(n.cfg.ID) && n.m.IsDonor() || n.cfg.Plant.Carry.NoDonor
	return n.carryPossible() && donor && !n.m.Detached() && !n.ofEarlierEpoch(t.gid)
}

// unsent reports whether t is an undecided transaction of a client of this node that was never sent to other nodes under its own GID. It may have
// been sent inside a group, which has a different GID.
func (t *txn) unsent() bool {
	return t.coord != nil && t.coord.permitted && !t.coord.isGroup && !t.journaled && t.outcome == undecided
}

// mayWait reports whether a client's transaction t may stay prepared until a failed node has returned or is excluded, instead of failing at
// once. It does not look at t's changes, which may not be decoded from the WAL yet. It is false on a node that is cut off from the majority,
// where t would wait in vain.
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

// hopeless returns the error with which t, a prepared transaction that waits to be sent to the other nodes, must fail, or nil if it may keep
// waiting. It also starts the clock of that wait. obstacle is why this node cannot send now, such as an unreachable member, or nil.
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

// leaves records that a new attempt to commit the transaction is sent to the other nodes now. Any time for which it was held up, as by an unreachable
// member, counts against the time limit after which the commit fails.
func (a *attempts) leaves(now uint64) {
	if a.since != 0 {
		a.waited, a.since = a.waited+now-a.since, 0
	}
	a.count, a.began, a.left = a.count+1, cmp.Or(a.began, now), now
}

// refusedBy records that member has voted against t, a batch of clients' transactions, with the error why. Each transaction is retried separately,
// so each records which nodes were at fault, for the report of stuck commits, and how much of its time limit for retries is used up.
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

// again queues the still prepared transaction p for another attempt to commit, with backoff, after the last attempt was aborted (rule R2). The retry
// is not batched with other transactions, and takes two round trips instead of one, so that this node can abort it on its own until all votes are in.
func (n *Node) again(p *txn) {
	c := p.coord
	c.joinable, c.offerable = false, false
	if a := &c.attempts; a.count > 1 {
		a.notBefore = n.now + min(uint64(firstPause)<<min(a.count-2, 16), maxPause)
	}
	n.queue.txns = append(n.queue.txns, p)
}

// MayCheckpoint reports whether the journal may be checkpointed, which drops the records of ended transactions. It is false while a commit
// waits to be retried: only the record of its aborted attempt names the transaction, so a checkpoint would lose it, and the file that holds its
// changes could be removed.
func (n *Node) MayCheckpoint() bool {
	return !slices.ContainsFunc(n.queue.txns, func(t *txn) bool { return t.coord.attempts.count > 0 })
}

// mayReturn reports whether the node that ran transaction gid may still hold it prepared and propose it again, so that this node must not report it as
// aborted (rule R4). Call it only if no attempt to commit gid is known here. Once the cluster is online without that node, it may have missed
// conflicting commits, and so may not retry.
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
