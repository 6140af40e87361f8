package coordinator

import (
	"cmp"
	"fmt"

	"mtm/internal/mtm"
)

// When a member is unable to apply a transaction, this file lets the majority decide whether the transaction or the member is at fault. If a majority
// has prepared the same rows, the member is outvoted. The origin then carries the transaction, and accuses the member: it asks in its heartbeats to
// exclude the member, until the others do. So one broken node causes no errors for the other nodes' clients (guarantee S11).
//
// A member says that it is unable only after a check of its own that runs no user's code (logrep/internal/executor/unable.go).
//
// A conflict cannot be the cause of such a failure: no conflicting transaction can have committed while a majority holds this one prepared. No
// safety rule depends on this file, because a commit still needs the vote of every node that is a member at the time (guarantee S5).

// Times are in milliseconds.
const (
	outvoteAfter = 1000 // outvoteAfter is how long a transaction is carried before the origin accuses the outvoted member.
	// accusedFor is how long this node keeps accusing a member after that member was last unable to apply one of its transactions. It is longer than
	// the nodes need to elect a generation without that member.
	accusedFor = 3000
	// returnLimit is how many milliseconds commits wait for a rejoined member to recover before this node accuses it as overdue. It is chosen so that
	// the wait and the exclusion together fit in 2 s.
	returnLimit = 1200
	// silenceLimit is how many milliseconds, at least, a member gets to vote on a transaction that a majority has prepared, before this node accuses
	// the member.
	silenceLimit = 10_000
	// refusalShown is how many milliseconds the node's status shows the error with which a member last failed to apply one of its transactions.
	refusalShown = 20_000
)

// These constants extend silenceLimit. The member gets silenceTimes the time that the majority needed. It also gets a millisecond for each
// silenceBytes of payload, because the other members may have started to apply the transaction early.
const (
	silenceTimes = 4
	silenceBytes = 100
)

// OutvotePlant holds bugs that the simulator can inject into the exclusion of members that block commits, to check that it finds them.
type OutvotePlant struct {
	// NoMajority is an injected bug: the first unable member is outvoted, however the others vote.
	NoMajority bool
	Unready    bool // Unready is an injected bug: a node asks to rejoin however far behind it is, and commits wait for it to catch up.
}

// Refusal summarizes the transactions of this node that one member was unable to apply.
type Refusal struct {
	Node  mtm.NodeID
	Count uint64 // Count is how often the member was unable to apply a transaction of this node, since this process started.
	// Err is the error with which the member last failed to apply a transaction, or nil if that is not recent or the member has rejoined since.
	Err *mtm.Error
}

// refuser records one member's failures to apply this node's transactions. The node's status shows the last error until shownEnd, and this node
// accuses the member until accusedEnd.
type refuser struct {
	Refusal
	shownEnd   uint64
	accusedEnd uint64
}

// refused handles a member's no vote on this node's transaction t. It aborts t at once, unless the member was unable to apply t and may be excluded
// for that. In that case the other votes show whether the member or t is at fault.
func (n *Node) refused(t *txn, member mtm.NodeID, why *mtm.Error) {
	n.sawConflict()
	t.refusedBy(member, why, n.now)
	c := t.coord
	// Record the refusal, which the status shows and which may get the member outvoted, only if t is a single client's transaction. A group of
	// several parts is split and carried, and only a failure of those attempts counts.
	if why.Unable && !c.unable.Has(member) && len(c.parts) < 2 {
		r := &n.refusers[member]
		r.Node, r.Err, r.shownEnd = member, why, n.now+refusalShown
		r.Count++
		c.unable, c.refusal = c.unable.With(member), cmp.Or(c.refusal, why)
	}
	if !why.Unable || !c.unable.Has(member) || !n.mayOutvote(t) {
		n.abort(t, why)
		return
	}
	n.countRefusals(t)
}

// mayOutvote reports whether the members that are unable to apply t may be outvoted. It is false for DDL: a node that lacks an extension or a
// tablespace could never replay the DDL in recovery.
func (n *Node) mayOutvote(t *txn) bool {
	return n.cfg.SlowAfter > 0 && t.hasOnlyRows()
}

// voted handles a member's yes vote on a transaction of this node.
func (n *Node) voted(t *txn, member mtm.NodeID) {
	c := t.coord
	if c.votes = c.votes.With(member); c.majorityAt == 0 && c.votes.With(n.cfg.ID).IsMajorityOf(n.gen.Configured) {
		c.majorityAt = n.now
	}
	n.countRefusals(t)
}

// countRefusals aborts the attempt t, which some members were unable to apply, as soon as the other votes show who is at fault. If a majority has
// prepared t and can go on without those members, they are outvoted, and t is carried, since a commit needs every member. Otherwise the client gets
// the first member's error.
func (n *Node) countRefusals(t *txn) {
	c, all := t.coord, n.gen.Configured
	switch {
	case c.unable == 0 || c.withdrawn:
	case n.cfg.Plant.Outvote.NoMajority:
		n.outvote(t)
	case !c.members.Minus(c.unable).IsMajorityOf(all):
		n.abort(t, c.refusal)
	case !c.votes.With(n.cfg.ID).IsMajorityOf(all):
	case n.m.MayExclude(c.unable):
		n.outvote(t)
	default:
		stays := *c.refusal
		stays.Hint = fmt.Sprintf("The other nodes could apply it, but cannot go on without nodes %v now. See \"mtmctl check\".", c.unable)
		n.abort(t, &stays)
	}
}

// outvote aborts t, an attempt that a majority has prepared but some members are unable to apply. The client's transaction is carried. Once its
// attempts have failed for outvoteAfter, this node accuses those members. If t was sent under the client's own GID, its abort is final, so this node
// accuses them at once, for the client's own retry to succeed.
func (n *Node) outvote(t *txn) {
	c, lasts := t.coord, true
	for _, p := range c.parts {
		a := &p.coord.attempts
		a.refusers, a.outvotedAt = a.refusers.Union(c.unable), cmp.Or(a.outvotedAt, n.now)
		lasts = n.now >= a.outvotedAt+outvoteAfter
	}
	for _, id := range c.unable.IDs() {
		if lasts {
			n.refusers[id].accusedEnd = n.now + accusedFor
		}
	}
	n.abort(t, mtm.Interrupted(fmt.Sprintf("Nodes %v cannot apply it, and are to be excluded: %v", c.unable, c.refusal)))
}

// outvoted returns the members that this node accuses of refusing or not answering transactions that a majority has prepared. Heartbeats carry the
// result as mtm.Pace.Outvoted.
func (n *Node) outvoted() (nodes mtm.NodeSet) {
	for _, id := range n.gen.Members.IDs() {
		if n.now < n.refusers[id].accusedEnd {
			nodes = nodes.With(id)
		}
	}
	for _, t := range n.txns {
		nodes = nodes.Union(n.unresponsiveMembers(t).Minus(n.m.Blocked()))
	}
	return nodes
}

// abortStuckInUserCode fails each own transaction whose unresponsive members may be running a user's code. Such a member stays, and a lock wait
// would end by itself, but the code may not.
func (n *Node) abortStuckInUserCode() {
	inCode := n.m.InUserCode()
	if inCode == 0 {
		return
	}
	for _, t := range sortedIf(n.txns, func(t *txn) bool { return n.unresponsiveMembers(t).Intersect(inCode) != 0 }) {
		n.abort(t, mtm.Conflict(fmt.Sprintf("Nodes %v have not applied it in time. A user's function, such as that of an index, takes far longer there than on the others.",
			n.unresponsiveMembers(t).Intersect(inCode))))
	}
}

// unresponsiveMembers returns the members whose vote on this node's transaction t is taking far longer than the majority's did.
func (n *Node) unresponsiveMembers(t *txn) mtm.NodeSet {
	c := t.coord
	if c == nil || c.majorityAt == 0 || t.outcome != undecided || c.withdrawn || !t.accepted.IsZero() || !t.hasOnlyRows() {
		return 0
	}
	if n.now < c.majorityAt+silenceLimit+silenceTimes*(c.majorityAt-t.stepAt)+uint64(t.payload.Size)/silenceBytes { //nolint:gosec // no size is negative
		return 0
	}
	return c.members.Minus(c.votes).Without(n.cfg.ID)
}

// overdue returns the members that have rejoined, and have kept this node's commits waiting for longer than returnLimit while they recover. This
// node's heartbeats accuse them (mtm.Pace.Overdue).
func (n *Node) overdue() (nodes mtm.NodeSet) {
	returning := n.m.Arriving().Minus(n.m.State().Donors)
	if returning == 0 || n.now < n.pace.switchedAt+returnLimit+4*n.reach() || n.cfg.Plant.Outvote.Unready {
		return 0
	}
	for _, t := range n.txns {
		nodes = nodes.Union(n.awaitedBy(t))
	}
	return nodes.Intersect(returning)
}

// clearRefusals is called when node id rejoins. This node then stops accusing id, and its status no longer shows the error of id's last refusal.
func (n *Node) clearRefusals(id mtm.NodeID) {
	n.refusers[id].shownEnd, n.refusers[id].accusedEnd = 0, 0
}

// refusalsShown returns, for Status.Refusals, a summary for each node that was unable to apply transactions of this node.
func (n *Node) refusalsShown() (all []Refusal) {
	for _, id := range n.gen.Configured.IDs() {
		if r := n.refusers[id]; r.Count > 0 {
			if n.now >= r.shownEnd {
				r.Err = nil
			}
			all = append(all, r.Refusal)
		}
	}
	return all
}
