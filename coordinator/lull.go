package coordinator

// This file handles planned generation changes. They abort no commit, because a lull precedes them (generations/lull.go).

// StepOut asks this node to leave its generation, as for mtmctl drain, while its process keeps running; the event for a shutdown is Leave. The node
// first waits for a lull, for at most Patience milliseconds. A later StepOut may shorten that wait. Status.Out shows when the node has left.
type StepOut struct{ Patience uint64 }

// StepIn makes a node that has stepped out recover and ask to rejoin. It has no effect once the node is shutting down. The node returns as if
// restarted, and Life replaces its incarnation (Config.Incarnation). So Life must be a number that no incarnation of this node and no other StepIn
// has used, or will use.
type StepIn struct{ Life uint64 }

func (StepOut) event() {}
func (StepIn) event()  {}

// outing is the stage of a node's planned departure, as for mtmctl drain: waiting for a lull, leaving, or shutting down.
type outing uint8

const (
	outingNone    outing = iota
	outingWaits          // The node is about to leave, and waits for a lull.
	outingLeaves         // The node is leaving its generation, or has left. Its process keeps running.
	outingStopped        // The node's process is shutting down, so an operator can no longer undo its departure (StepIn).
)

// planned is a node's state for planned generation changes, as when a node is drained or returns.
type planned struct {
	outing outing
	// outBy is when a node that steps out stops waiting for a lull, and leaves anyway.
	outBy uint64
	// lull is true while any node asks for a lull. This node then admits no new commit.
	lull bool
	// closing is true if the gate was last closed (CloseGate) for a lull, and for no other reason.
	closing bool
}

func (n *Node) stepOut(ev StepOut) {
	if p := &n.planned; p.outing == outingNone {
		p.outing, p.outBy = outingWaits, n.now+ev.Patience
	} else {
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

// driveLull keeps the gate closed while any node asks for a lull. If this node is to step out, it starts to leave once its lull is granted, or the
// wait for that has timed out.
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

// hasAbortable reports whether a change of generation now would abort a client's commit on this node. A commit needs the votes of all members of one
// generation, so one that is still collecting votes, or is about to be carried, is at risk.
func (n *Node) hasAbortable() bool {
	for _, t := range n.txns {
		if t.coord != nil && t.coord.permitted && (t.outcome == undecided && t.accepted.IsZero() || t.outcome == aborted && len(t.coord.parts) > 0) {
			return true
		}
	}
	return false
}
