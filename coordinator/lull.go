package coordinator

// This file handles planned generation changes. They abort no commit, because the members first pause new commits in a "lull"
// (generations/lull.go).

// StepOut asks this node to stop taking part in commits, as for mtmctl drain, while its process keeps running; the event for a shutdown is Leave.
// So that no commit is aborted, the node first waits for all members to pause their commits, for at most Patience milliseconds. A later StepOut may
// shorten that wait. Status.Out shows when the node has left.
type StepOut struct{ Patience uint64 }

// StepIn makes a node that was taken out of service (StepOut) catch up and ask to take part in commits again. It has no effect once the node is
// shutting down. The node returns as if restarted, and Life replaces the number that identifies its process run (Config.Incarnation). So Life must
// be a number that no run of this node and no other StepIn has used, or will use.
type StepIn struct{ Life uint64 }

func (StepOut) event() {}
func (StepIn) event()  {}

// outing is the stage of a node's planned departure, as for mtmctl drain: waiting for the members to pause their commits, leaving, or shutting down.
type outing uint8

const (
	outingNone    outing = iota
	outingWaits          // The node is about to leave, and waits for the members to pause their commits, so that its leaving aborts none.
	outingLeaves         // The node is ceasing to take part in commits, as for mtmctl drain, or has ceased. Its process keeps running.
	outingStopped        // The node's process is shutting down, so an operator can no longer undo its departure (StepIn).
)

// planned is a node's state for planned changes of membership, as when a node is drained or returns. The members first pause new commits (a lull), so
// that the change aborts none.
type planned struct {
	outing outing
	// outBy is the deadline of a node that is being taken out of service. It waits for the members to pause their commits, so that its leaving
	// aborts none, but at this time it leaves anyway.
	outBy uint64
	// lull is true while any node asks for a pause in commits before a planned membership change. This node then admits no new commit.
	lull bool
	// closing is true if new commits were last stopped (CloseGate) only for the pause before a planned membership change, and for no other reason.
	closing bool
}

func (n *Node) stepOut(ev StepOut) {
	switch p := &n.planned; {
	case n.m == nil:
	case p.outing == outingNone:
		p.outing, p.outBy = outingWaits, n.now+ev.Patience
	default:
		p.outBy = min(p.outBy, n.now+ev.Patience)
	}
}

func (n *Node) stepIn(ev StepIn) {
	if p := &n.planned; p.outing == outingWaits || p.outing == outingLeaves {
		p.outing, n.leaving = outingNone, false
		n.m.Return(ev.Life)
		n.checkGate()
	}
}

// driveLull pauses commits while any node asks for such a pause (a lull) before a planned membership change. If this node was asked to leave its
// generation (StepOut), it starts to leave once all members have paused, or the wait for that has timed out.
func (n *Node) driveLull() {
	p := &n.planned
	n.keepLull()
	if p.outing == outingWaits && (n.now >= p.outBy || !n.gen.Members.Has(n.cfg.ID) || n.m.Lulled()) {
		p.outing = outingLeaves
		n.beginLeaving()
	}
}

func (n *Node) keepLull() {
	if asked := n.m.LullAskers() != 0; asked != n.planned.lull {
		n.planned.lull = asked
		n.checkGate()
	}
	n.m.SetQuiet(n.planned.lull && n.gateClosed && (n.cfg.Plant.QuietEarly || !n.hasAbortable()))
}

// hasAbortable reports whether a change of the cluster's membership now would abort a client's commit on this node. A commit needs the votes of all
// members of one membership, so one that is still collecting votes, or is about to be retried, is at risk.
func (n *Node) hasAbortable() bool {
	for _, t := range n.txns {
		if t.coord != nil && t.coord.permitted && (t.outcome == undecided && t.accepted.IsZero() || t.outcome == aborted && len(t.coord.parts) > 0) {
			return true
		}
	}
	return false
}
