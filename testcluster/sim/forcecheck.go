package main

import (
	"fmt"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

// This file says what must hold across a forced quorum. Among the kept nodes that is S1 to S9, as if the lost ones had never been.

// fork removes lost nodes from the history. What they alone knew may be lost, or decided otherwise.
func (c *checker) fork(lost mtm.NodeSet) {
	for _, r := range c.txns {
		r.lostCommitted = r.lostCommitted || r.committed.Intersect(lost) != 0
		r.lostAborted = r.lostAborted || r.toldNo.Intersect(lost) != 0
		r.committed, r.rolled = r.committed.Minus(lost), r.rolled.Minus(lost)
		r.toldYes, r.toldNo = r.toldYes.Minus(lost), r.toldNo.Minus(lost)
		r.acked = r.acked && r.owed.Intersect(c.w.all) != 0
	}
	for k := range c.order {
		version := 0
		for _, id := range c.w.all.IDs() {
			version = max(version, c.w.node(id).pg.rows[k].version)
		}
		c.order[k], c.fresh[k] = c.order[k][:version], min(c.fresh[k], version)
	}
	for _, s := range c.w.locks.sessions {
		if s.successor != nil && s.successor.n.lost {
			s.successor, s.visible = nil, nil
		}
	}
}

// stillMembers are the members of a transaction's generation that no later one has excluded. They must keep it if it is
// acknowledged now.
func (c *checker) stillMembers(gid mtm.GID) mtm.NodeSet {
	members := c.members(gid)
	for num, g := range c.gens {
		if num > c.unitOf(gid).Gen {
			members = members.Intersect(g.Members)
		}
	}
	return members
}

// planned: a verdict that is called certain agrees with the lost nodes. Only one that rests on an acceptance may break S4.
func (c *checker) planned(plan coordinator.ForcePlan) {
	for _, v := range plan.Verdicts {
		r := c.txns[v.GID]
		certain := v.Reason == coordinator.ReasonNeverAgreed || v.Reason == coordinator.ReasonKnown && !r.forced
		if certain && (v.Commit && r.lostAborted || !v.Commit && r.lostCommitted) {
			c.w.fail("the verdict %+v is called certain, and the lost nodes decided otherwise", v)
		}
		if v.Reason == coordinator.ReasonAccepted && !c.w.all.Has(v.GID.Origin) {
			r.failed = nil
			for _, part := range r.parts {
				c.txns[part].failed = nil
			}
		}
		r.forced, r.forcedAbort = true, !v.Commit
	}
}

// final: the transactions in doubt have ended as the operator was told.
func (f *forcer) final() {
	for _, v := range f.plan.Verdicts {
		if r := f.w.check.txns[v.GID]; f.keep == f.plan.Gen.Members && len(r.images) > 0 && (r.committed != 0) != v.Commit {
			f.w.fail("the verdict was %+v, and it is committed on %v", v, r.committed)
		}
	}
}

// lostTurn: a lost node that has heard of the later epoch serves nobody, in any incarnation.
func (n *node) lostTurn() {
	st := n.brain.Status()
	if n.superseded && n.life > n.supersededIn && !st.Superseded || st.Superseded && (st.LeaseEnd != 0 || !st.Dropped) {
		n.w.fail("n%d was superseded, and is %+v", n.id, st)
	}
}

// lostDurable notes when a lost node has that on its disk.
func (n *node) lostDurable(rec mtm.Record) {
	if g, ok := rec.(mtm.RecGeneration); ok && !n.superseded && mtm.Epoch(g.Gen.Num) > mtm.Epoch(g.Vote.Num) {
		n.superseded, n.supersededIn = true, n.life
	}
}

// checkReferee: a node that returns out of the survivor's reach, but within the referee's, does not go on alone.
func (f *forcer) checkReferee(apart bool) {
	w := f.w
	if !apart || !w.hasReferee || w.now < w.faultsUntil+5*second {
		return
	}
	for _, n := range f.lost {
		if n.alive && n.brain.LeaseEnd() > n.clock() {
			w.fail("n%d serves beside the forced cluster, although it reaches the referee", n.id)
		}
	}
}

// unrest says what keeps the forced quorum from its end. Each lost node that runs in reach of the kept nodes must have found out.
func (f *forcer) unrest() string {
	if !f.over {
		return fmt.Sprintf("the operator still forces a quorum of %v", f.keep)
	}
	for _, n := range f.lost {
		if n.alive && !n.superseded && !n.brain.Status().Dropped {
			return fmt.Sprintf("n%d has returned, and is not refused", n.id)
		}
	}
	return ""
}
