package coordinator

// This file is about planned changes of generation, which abort no commit (generations/lull.go).

// StepOut asks this node to leave its generation as after Leave, but in a lull, and without its process ending: Status.Out tells when it
// has. After Patience milliseconds it leaves without a lull. A later StepOut may shorten that.
type StepOut struct{ Patience uint64 }

// StepIn undoes StepOut at any stage: the node recovers, and asks to be a member again. Life must differ from the Incarnation of every
// process of this node, past and future, and from every other Life. After Leave it has no effect.
type StepIn struct{ Life uint64 }

func (StepOut) event() {}
func (StepIn) event()  {}

// outing is how far a StepOut has come.
type outing uint8

const (
	outingNone    outing = iota
	outingWaits          // for a lull
	outingLeaves         // and its process stays
	outingStopped        // Leave came: there is no way back
)

// planned is what a node knows of planned changes.
type planned struct {
	outing  outing
	outBy   uint64 // when outingWaits ends without a lull
	lull    bool   // somebody asks for a lull, so the gate is closed
	closing bool   // the last CloseGate was only for that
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

// driveLull keeps the lulls that others ask for, and leaves when its own is granted.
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

// hasAbortable reports whether a switch would abort a client's commit.
func (n *Node) hasAbortable() bool {
	for _, t := range n.txns {
		if t.coord != nil && t.coord.permitted && (t.outcome == undecided && t.accepted.IsZero() || t.outcome == aborted && len(t.coord.parts) > 0) {
			return true
		}
	}
	return false
}
