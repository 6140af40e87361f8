package coordinator

import (
	"cmp"
	"fmt"

	"mtm"
)

// This file lets the majority decide whose fault a refusal is (S11). A member that is unable to apply rows which a majority has prepared is
// outvoted. The origin then proposes the transaction again (carry.go), and names that member in its heartbeats until the others exclude it.
//
// No conflict can be the cause: what conflicts with the transaction cannot have committed while a majority holds the transaction prepared.
// No rule of safety depends on this file, because the transaction still needs the votes of all members of one generation (S5).

// Times are in milliseconds.
const (
	outvoteAfter = 1000   // for which a transaction is tried again before the member must leave
	accusedFor   = 3000   // after the last refusal; an election takes less
	returnLimit  = 1200   // for which commits wait for a member that has returned; its exclusion takes the rest of 2 s
	silenceLimit = 10_000 // for which a member may be silent about what a majority has prepared, at least
	refusalShown = 20_000 // for which Status has a refusal
)

// A silent member also gets silenceTimes the majority's time, and a millisecond for each silenceBytes: the others may have begun early.
const (
	silenceTimes = 4
	silenceBytes = 100
)

// OutvotePlant names faults for the simulator.
type OutvotePlant struct {
	NoMajority bool // the first member that refuses is outvoted, whatever the others say
	Unready    bool // a node asks to return whatever its backlog, and the members wait for it
}

// Refusal tells of the commits of this node that a member was unable to apply.
type Refusal struct {
	Node  mtm.NodeID
	Count uint64     // since this process began
	Err   *mtm.Error // the last one; nil: it is not recent, or the node has been out since
}

// refuser is what an origin holds against a member.
type refuser struct {
	Refusal
	shownEnd   uint64
	accusedEnd uint64
}

// refused takes a member's vote against an own transaction.
func (n *Node) refused(t *txn, member mtm.NodeID, why *mtm.Error) {
	n.sawConflict()
	t.refusedBy(member, why, n.now)
	c := t.coord
	if why.Unable && !c.unable.Has(member) && len(c.parts) < 2 { // the parts of a larger group will each be tried alone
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

// mayOutvote is false for a definition: a node that lacks an extension or a tablespace could never recover it.
func (n *Node) mayOutvote(t *txn) bool {
	others := t.coord.members.Minus(t.coord.unable)
	return n.m != nil && n.cfg.SlowAfter > 0 && t.hasOnlyRows() && n.able.outvotes.With(n.cfg.ID).Contains(others)
}

// voted takes a member's vote for an own transaction.
func (n *Node) voted(t *txn, member mtm.NodeID) {
	c := t.coord
	if c.votes = c.votes.With(member); c.majorityAt == 0 && c.votes.With(n.cfg.ID).IsMajorityOf(n.gen.Configured) {
		c.majorityAt = n.now
	}
	n.countRefusals(t)
}

// countRefusals aborts a transaction that members were unable to apply, as soon as the votes show whose fault that is.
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

// outvote has the transaction wait for a generation without its refusers. One that cannot be proposed again accuses them at once, so that
// its client's next try succeeds.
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

// outvoted is mtm.Pace.Outvoted.
func (n *Node) outvoted() (nodes mtm.NodeSet) {
	for _, id := range n.gen.Members.IDs() {
		if n.now < n.refusers[id].accusedEnd {
			nodes = nodes.With(id)
		}
	}
	for _, t := range n.txns {
		nodes = nodes.Union(n.silentAbout(t))
	}
	return nodes
}

// silentAbout are the members that owe their vote on an own transaction for far longer than the majority has needed, and wait for no lock.
func (n *Node) silentAbout(t *txn) mtm.NodeSet {
	c := t.coord
	if c == nil || c.majorityAt == 0 || t.outcome != undecided || c.withdrawn || !t.accepted.IsZero() || !t.hasOnlyRows() {
		return 0
	}
	if n.now < c.majorityAt+silenceLimit+silenceTimes*(c.majorityAt-t.stepAt)+uint64(t.payload.Size)/silenceBytes { //nolint:gosec // no size is negative
		return 0
	}
	return c.members.Minus(c.votes).Without(n.cfg.ID).Minus(n.m.Blocked())
}

// overdue is mtm.Pace.Overdue.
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

// pardon is for a node that becomes a member again.
func (n *Node) pardon(id mtm.NodeID) {
	n.refusers[id].shownEnd, n.refusers[id].accusedEnd = 0, 0
}

// refusalsShown is Status.Refusals.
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
