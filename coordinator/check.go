package coordinator

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"mtm/internal/mtm"
)

// Checker checks the invariants of one Node, between its steps. The transcripts, the simulator and the daemons of cluster tests use it. Its zero
// value is ready.
type Checker struct {
	generation mtm.RecGeneration
	reserved   uint64
	forgotten  map[mtm.NodeID]uint64
	acceptors  map[*txn]acceptorState
}

// acceptorState is what a transaction may never take back.
type acceptorState struct {
	promised, accepted mtm.Ballot
	outcome            outcome
}

func acceptorStateOf(t *txn) acceptorState {
	if t.local == localMissed { // it is opened again when a donor or a forced quorum tells of it
		return acceptorState{t.promised, t.accepted, undecided}
	}
	return acceptorState{t.promised, t.accepted, t.outcome}
}

// Check returns an invariant that n breaks, by its state or by the change since the last call, or nil. It changes nothing in n, and takes time
// in proportion to n's unfinished transactions and locks.
func (c *Checker) Check(n *Node) error {
	err := cmp.Or(c.checkProgress(n), n.checkGenerations(), n.locks.Check())
	before := c.acceptors
	c.generation, c.reserved, c.forgotten = n.m.State(), n.reserved, maps.Clone(n.forgotten)
	c.acceptors = make(map[*txn]acceptorState, len(n.txns))
	for gid, t := range n.txns {
		c.acceptors[t] = acceptorStateOf(t)
		if fault := cmp.Or(n.faultOf(gid, t), before[t].faultOf(t)); fault != "" {
			err = fmt.Errorf("transaction %v %s", gid, fault)
		}
	}
	for gid, t := range n.waiting {
		if n.txns[gid] != t {
			err = fmt.Errorf("transaction %v waits to be applied, but is unknown", gid)
		}
	}
	for gid, p := range n.parts {
		if g := p.coord.group; g == nil || n.txns[g.gid] != g || !slices.Contains(g.coord.parts, p) {
			err = fmt.Errorf("transaction %v is a part of no group", gid)
		}
	}
	return err
}

func (c *Checker) checkProgress(n *Node) error {
	was, is := c.generation, n.m.State()
	if is.Gen.Num < was.Gen.Num || is.LastOnline < was.LastOnline || is.Vote.Num < was.Vote.Num {
		return fmt.Errorf("the generations went back from %+v to %+v", was, is)
	}
	if is.Gen.Num == was.Gen.Num && is.Gen != was.Gen {
		return fmt.Errorf("%v has become %v", was.Gen, is.Gen)
	}
	if n.reserved < c.reserved {
		return fmt.Errorf("the reserved numbers went back from %d to %d", c.reserved, n.reserved)
	}
	for origin, upto := range c.forgotten {
		if n.forgotten[origin] < upto {
			return fmt.Errorf("what is forgotten of node %d went back from %d to %d", origin, upto, n.forgotten[origin])
		}
	}
	return nil
}

func (n *Node) checkGenerations() error {
	st, member := n.m.State(), n.gen.Members.Has(n.cfg.ID)
	switch {
	case n.gen != st.Gen:
		return fmt.Errorf("the commit protocol is in %v, and the elections in %v", n.gen, st.Gen)
	case !n.gen.Configured.Contains(n.gen.Members):
		return fmt.Errorf("%v has a member that is not configured", n.gen)
	case st.LastOnline > st.Gen.Num:
		return fmt.Errorf("the node was online in generation %d, but is in %v", st.LastOnline, st.Gen)
	case n.online() && !member:
		return fmt.Errorf("the node is online in %v without being a member", n.gen)
	case n.gateOpen && !n.online():
		return fmt.Errorf("the gate is open, but the node is not online in %v", n.gen)
	case n.m.LeaseEnd() > n.now && !n.online():
		return fmt.Errorf("the node has a lease, but is not online in %v", n.gen)
	}
	return nil
}

// faultOf completes a sentence about what is wrong with t, or is empty.
func (n *Node) faultOf(gid mtm.GID, t *txn) string {
	c := t.coord
	switch {
	case t.gid != gid:
		return "is filed under another GID"
	case n.parts[gid] != nil:
		return "is both alone and a part of a group"
	case t.promised.Less(t.accepted):
		return "was accepted above the promise"
	case t.voted && !t.journaled && t.outcome == undecided:
		return "has a vote, but no payload in the journal"
	case t.local == localWaiting && n.waiting[gid] != t:
		return "waits to be applied, and nothing will start it"
	case c != nil && gid.Origin != n.cfg.ID:
		return "is coordinated by a node that is not its origin"
	case c != nil && c.permitted && c.replied && t.outcome == committed && !t.payload.Has(mtm.PayloadEmpty) && t.local != localFinished:
		return "is acknowledged, but not committed on its origin"
	}
	return ""
}

func (was acceptorState) faultOf(t *txn) string {
	switch {
	case was.outcome != undecided && t.outcome != was.outcome:
		return "has changed its outcome"
	case t.promised.Less(was.promised):
		return "has gone back on a promise"
	case t.accepted.Less(was.accepted):
		return "has gone back on an acceptance"
	}
	return ""
}
