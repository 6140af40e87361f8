package coordinator

import "mtm/internal/mtm"

// Status is what the node says of itself to operators.
type Status struct {
	ID         mtm.NodeID
	Status     mtm.Status
	Connected  mtm.NodeSet // itself counted
	Generation mtm.Generation
	Online     mtm.NodeSet // members known to be online
	LeaseEnd   uint64      // until when reads may be answered, by Tick.Now; 0: no lease
	Donor      mtm.NodeID  // whom it recovers from; 0: nobody
	Behind     uint64      // while it recovers: bytes of the donor's journal that are still to come, or to be done
	InFlight   int         // own transactions that are not finished everywhere
	Undecided  int         // transactions of any origin without an outcome
	InDoubt    []Doubt     // undecided ones whose origin is lost, ascending
	CountsOn   mtm.NodeSet // the nodes that decide what is undecided: one that is dropped must not go away yet
	Dropped    bool        // it is configured no more, and never will be again
	Superseded bool        // it is Dropped because a quorum was forced without it
	Sealed     bool        // a forced quorum was begun here, and is not finished
	Held       bool        // elections are on hold here
	Out        bool        // it has given its lease back, after StepOut or Leave
	Joining    bool        // it is not configured yet
	NoSlot     bool        // it takes no writes before PostgreSQL has made its slot: Config.NoSlot
	Truncated  bool        // no donor's journal reaches back to what it lacks: it needs a fresh copy
	Rests      bool        // what PostgreSQL has yet to decode is of use to nobody: there will be a Recapture, for much less than it takes to decode all

	Pace   mtm.Pace       // of this node
	Slow   []mtm.Slowness // the members that are slow now
	Absent []mtm.Absence  // the nodes that this one keeps out, or itself
	Stall  Stall
	Reach  uint64 // the round trip to the furthest peer, in milliseconds; 0 on a local network

	Awaited mtm.NodeSet // as Stall.For, but DDL and large transactions count too
	Probe   uint64      // milliseconds that the running probe has taken, or the last one if that is more

	Refusals   []Refusal
	Overloaded mtm.Slowness // this node is slow, and stays a member because it is busy; zero: it is not
	Slotless   mtm.NodeSet  // the members that have said that they have no slot

	NoLogin       mtm.NodeSet // the members that have said that they take no login
	LoginsSettled bool        // NoLogin is not empty, and any member with the same fault would have said so by now
}

// Doubt is a transaction that the resolver has to decide.
type Doubt struct {
	GID      mtm.GID
	Age      uint64      // when it began, in microseconds since 1970; 0: not known here
	Prepared bool        // in this node's PostgreSQL: it holds locks
	Votes    mtm.NodeSet // who has answered this node's present attempt to decide it; none: it makes none now
	WaitsFor mtm.NodeSet // who has not, of the nodes of which a majority decides it
	Parts    mtm.Parts   // the clients' transactions, if it is a group whose payload is here
}

// restStuck is after how many milliseconds without progress the slot is read all the same: what recovery waits for may be a transaction whose
// PREPARE landed late, and only the slot tells of it.
const restStuck = 3000

func doubtOf(t *txn) Doubt {
	d := Doubt{GID: t.gid, Age: t.age, Prepared: t.local == localPrepared, Parts: t.payload.Parts}
	if at := t.attempt; at != nil {
		d.Votes = at.promises
		if at.phase2 {
			d.Votes = at.accepts
		}
	}
	d.WaitsFor = t.acceptors.Minus(d.Votes)
	return d
}

// longestAwaited is Status.Awaited.
func (n *Node) longestAwaited() (nodes mtm.NodeSet) {
	since := n.now
	for _, t := range n.txns {
		switch awaited := n.awaitedBy(t); {
		case awaited != 0 && t.stepAt < since:
			nodes, since = awaited, t.stepAt
		case t.stepAt == since:
			nodes = nodes.Union(awaited)
		}
	}
	return nodes
}

// LeaseEnd is Status().LeaseEnd, for who asks often.
func (n *Node) LeaseEnd() uint64 { return n.lease() }

// Status describes the node now.
func (n *Node) Status() Status {
	s := Status{ID: n.cfg.ID, Status: n.statusOf(), Connected: n.up(), Generation: n.gen}
	s.Online, s.LeaseEnd = n.m.OnlinePeers().Intersect(s.Connected), n.lease()
	s.Donor = n.rec.donor
	s.Pace, s.Slow, s.Absent, s.Stall, s.Reach = n.m.Pace(), n.m.Slow(), n.m.Absent(), n.pace.stall, n.m.Reach()
	s.Refusals, s.Overloaded, s.Slotless = n.refusalsShown(), n.m.Overloaded(), n.m.Slotless()
	s.NoLogin, s.LoginsSettled = n.m.NoLogin()
	s.Awaited, s.Probe = n.longestAwaited(), n.pace.probe.delay(n.now).millis
	if n.rec.behind > 0 || n.rec.caughtUp { // else the donor has yet to count
		s.Behind = n.rec.behind + n.toApply()
	}
	s.Dropped, s.Joining, s.Held = n.m.Dropped(), n.m.Joining(), n.m.Held()
	s.Superseded, s.Sealed = n.m.Superseded(), n.m.Sealed()
	s.NoSlot, s.Out = n.noSlot(), n.m.HasLeft()
	s.Truncated = !n.m.Online() && n.needsCopy()
	s.Rests = n.farBehind() && n.capture == captureOld && n.now < n.rec.moved+restStuck
	doubtful := func(t *txn) bool {
		if t.coord != nil {
			s.InFlight += max(1, len(t.coord.parts))
		}
		if t.outcome == undecided {
			s.Undecided++
			s.CountsOn = s.CountsOn.Union(t.acceptors)
		}
		return t.outcome == undecided && t.orphan
	}
	for _, t := range sortedIf(n.txns, doubtful) {
		s.InDoubt = append(s.InDoubt, doubtOf(t))
	}
	return s
}

// InJournal reports whether all nodes have finished the transaction, this one too, and it has forgotten how: the journal may tell.
// So it may of one of an earlier generation that is unknown here: it can have been part of an aborted group.
func (n *Node) InJournal(gid mtm.GID) bool {
	return !n.inBase(gid) && (n.isForgotten(gid) || n.online() && gid.Gen < n.gen.Num && !n.mayReturn(gid) && n.Outcome(gid) == "")
}

// KnowsOnlyNumber reports whether the node knows that gid's origin and sequence number have committed, but not under which generation. Outcome
// then holds only if gid was issued.
func (n *Node) KnowsOnlyNumber(gid mtm.GID) bool {
	_, exact := n.outcomes[gid]
	return !exact && n.txnOrPart(gid) == nil && !n.inBase(gid) && n.have[gid.Origin].Has(gid.Seq)
}

// What Outcome tells.
const (
	OutcomeCommitted  = "committed"
	OutcomeAborted    = "aborted"
	OutcomeInProgress = "in progress"
)

// Outcome tells what became of a transaction, as far as this node knows or remembers: "committed", "aborted",
// "in progress", or "" when it does not know it. It holds once what the node has to persist is durable.
func (n *Node) Outcome(gid mtm.GID) string {
	if n.inBase(gid) {
		return ""
	}
	if t := n.txns[gid]; t != nil && t.open && t.outcome == committed {
		return OutcomeInProgress // it is empty, and its COMMIT may yet fail
	}
	if commit, ok := n.known(gid); ok {
		if commit {
			return OutcomeCommitted
		}
		return OutcomeAborted
	}
	g := n.groupOf(gid)
	if g != nil && g.outcome == committed {
		return OutcomeCommitted
	}
	if g != nil || n.txnOrPart(gid) != nil {
		return OutcomeInProgress
	}
	return ""
}
