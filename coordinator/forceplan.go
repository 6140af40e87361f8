package coordinator

import (
	"cmp"
	"fmt"
	"slices"

	"mtm"
)

// This file plans a forced quorum from what the kept nodes report. It changes nothing.

// Survivor is what a node reports for a forced quorum.
type Survivor struct {
	ID        mtm.NodeID
	State     mtm.RecGeneration
	Connected mtm.NodeSet // itself counted
	Serves    bool        // it is online with all members, and has a lease
	Forcing   bool        // it is carrying out a Force
	Dropped   bool
	Leaving   bool                 // it is drained, or being stopped
	Truncated bool                 // see Status
	Missed    int                  // commits that it has heard of and does not have: there may be more
	Held      []HeldTxn            // ascending
	Evidence  map[mtm.GID]Evidence // about Held, and about what was asked
}

// HeldTxn is a transaction that a node holds prepared, without an outcome.
type HeldTxn struct {
	GID    mtm.GID
	ReadBy mtm.GID   // a committed transaction that may have seen it; zero: none is known
	Parts  mtm.Parts // of a group
}

// Evidence is what a node knows of a transaction's outcome.
type Evidence struct {
	Outcome        string     // as Node.Outcome. The driver adds what only the journal knows (Node.InJournal).
	Finished       bool       // it has ended here, even if Outcome cannot tell how
	Accepted       mtm.Ballot // zero: nothing was accepted
	AcceptedCommit bool
}

// Sealed reports whether the node has voted for a forced generation that it has not entered.
func (s Survivor) Sealed() bool { return mtm.Epoch(s.State.Vote.Num) > mtm.Epoch(s.State.Gen.Num) }

// Survivor reports this node's state, with its evidence about ask. It holds once what the node has to persist is durable.
// It needs Config.Elections, and a node that was started.
func (n *Node) Survivor(ask []mtm.GID) Survivor {
	s := Survivor{
		ID: n.cfg.ID, State: n.m.State(), Connected: n.up(), Forcing: n.forcing != nil, Dropped: n.dropped(), Leaving: n.leaving,
		Truncated: !n.m.Online() && n.needsCopy(), Evidence: map[mtm.GID]Evidence{},
		Serves: n.statusOf() == mtm.StatusOnline && n.m.OnlinePeers() == n.gen.Members && n.lease() > n.now,
	}
	s.Missed = len(sortedIf(n.txns, func(t *txn) bool { return t.local == localMissed }))
	commits := sortedIf(n.txns, func(t *txn) bool { return (t.outcome == committed || t.boundToCommit()) && t.journaled })
	for _, t := range sortedIf(n.txns, func(t *txn) bool { return t.outcome == undecided && t.held() }) {
		held := HeldTxn{GID: t.gid, Parts: t.payload.Parts}
		if i := slices.IndexFunc(commits, func(c *txn) bool { return c.deps.Covers(t.gid) }); i >= 0 {
			held.ReadBy = commits[i].gid
		}
		s.Held, s.Evidence[t.gid] = append(s.Held, held), n.evidence(t.gid)
	}
	for _, gid := range ask {
		s.Evidence[gid] = n.evidence(gid)
	}
	return s
}

func (n *Node) evidence(gid mtm.GID) Evidence {
	e := Evidence{Outcome: n.Outcome(gid), Finished: n.isForgotten(gid) || n.inBase(gid)}
	if t := n.txns[gid]; t != nil {
		e.Accepted, e.AcceptedCommit = t.accepted, t.acceptVal
		if t.accepted.IsZero() && (t.voted || t.isOffered()) { // a vote is an acceptance, and so is the withdrawal of an offer
			e.Accepted, e.AcceptedCommit = mtm.Ballot{Node: gid.Origin}, t.voted
		}
		if t.boundToCommit() {
			e.Outcome = OutcomeCommitted
		} else if t.outcome == undecided && n.superseded(t) {
			e.Outcome = OutcomeAborted
		}
	}
	return e
}

// boundToCommit reports whether this node knows of a commit that it is still preparing, or has put off. A seal does not stop that.
func (t *txn) boundToCommit() bool { return t.learned && t.outcome == undecided }

// superseded reports whether a part of group g has gone on without it. Then g is aborted (R2), and must not commit that part.
func (n *Node) superseded(g *txn) bool {
	return slices.ContainsFunc(g.payload.Parts.Of(g.gid), func(part mtm.GID) bool {
		return n.groupOf(part) != g || n.txns[part] != nil || n.finished(part)
	})
}

// HeldBy lists what any of the nodes holds in doubt, ascending. PlanForce needs each node's evidence about all of it.
func HeldBy(kept []Survivor) (gids []mtm.GID) {
	for _, s := range kept {
		for _, h := range s.Held {
			gids = append(gids, h.GID)
		}
	}
	slices.SortFunc(gids, func(a, b mtm.GID) int { return cmp.Or(cmp.Compare(a.Origin, b.Origin), cmp.Compare(a.Seq, b.Seq)) })
	return slices.Compact(gids)
}

// ForcePlan is how a quorum is forced.
type ForcePlan struct {
	Last     mtm.Generation // the newest that a kept node knows
	Done     bool           // Last is of a forced epoch, with exactly the kept nodes: nothing below is set
	Gen      mtm.Generation // for Seal and Force
	Source   mtm.NodeID     // gets Force; the others recover from it
	Verdicts []Verdict
}

// Verdict is what becomes of a transaction in doubt.
type Verdict struct {
	HeldTxn
	Commit bool
	Reason Reason
}

// Reason is why a Verdict is as it is.
type Reason string

// The reasons. Only with the first two is the verdict certainly what the lost nodes decided, if they did.
const (
	ReasonKnown       Reason = "known"        // a kept node knows the outcome
	ReasonNeverAgreed Reason = "never_agreed" // the source never prepared it, or its kept origin never precommitted it
	ReasonAccepted    Reason = "accepted"     // it is what a kept node accepted at the highest ballot
	ReasonNotAccepted Reason = "not_accepted" // no kept node accepted anything
)

// Force is the event for the source.
func (p ForcePlan) Force() Force {
	f := Force{Gen: p.Gen}
	for _, v := range p.Verdicts {
		if v.Commit {
			f.Commit = append(f.Commit, v.GID)
		}
	}
	return f
}

// PlanForce plans to go on with the kept nodes, of which there is at least one, or says why that is refused. Its verdicts are final
// if all nodes were sealed before they reported; Gen is then that of another attempt, and the one that they voted for is to be used.
func PlanForce(kept []Survivor) (ForcePlan, error) {
	var p ForcePlan
	var keep mtm.NodeSet
	var epoch uint64
	for _, s := range kept {
		keep, epoch = keep.With(s.ID), max(epoch, mtm.Epoch(s.State.Vote.Num), mtm.Epoch(s.State.Gen.Num))
		if s.State.Gen.Num > p.Last.Num {
			p.Last = s.State.Gen
		}
	}
	for _, s := range kept {
		if err := mayKeep(s, keep, p.Last); err != nil {
			return p, err
		}
	}
	begun := epoch > mtm.Epoch(p.Last.Num)
	if p.Done = !begun && epoch > 0 && p.Last.Configured == keep; p.Done {
		return p, nil
	}
	if err := needsForce(kept, keep, p.Last, begun); err != nil {
		return p, err
	}
	source, err := sourceOf(kept, p.Last)
	if err != nil {
		return p, err
	}
	p.Source, p.Gen = source.ID, mtm.Generation{Num: mtm.FirstOfEpoch(epoch + 1), Members: keep, Configured: keep}
	for _, gid := range HeldBy(kept) {
		v, err := verdictOn(gid, source, kept)
		if err != nil {
			return p, err
		}
		p.Verdicts = append(p.Verdicts, v)
	}
	return p, nil
}

func mayKeep(s Survivor, keep mtm.NodeSet, last mtm.Generation) error {
	switch {
	case s.Dropped || !last.Configured.Has(s.ID) || mtm.Epoch(s.State.Vote.Num) < mtm.Epoch(last.Num):
		return fmt.Errorf("node %d is not part of the cluster in %v: it was dropped, or is still being added", s.ID, last)
	case s.Leaving:
		return fmt.Errorf("node %d is leaving the cluster: if it is drained, run mtmctl drain %[1]d --undo first", s.ID)
	case s.Sealed() && !s.State.Vote.Members.Contains(keep):
		return fmt.Errorf("an unfinished attempt keeps nodes %v: keep these, or some of them", s.State.Vote.Members)
	case !s.Connected.Contains(keep):
		return fmt.Errorf("node %d is not connected to nodes %v: all kept nodes must reach each other, with PostgreSQL running", s.ID, keep.Minus(s.Connected))
	}
	return nil
}

// needsForce refuses while the cluster can help itself, or a node that would be given up is alive.
func needsForce(kept []Survivor, keep mtm.NodeSet, last mtm.Generation, begun bool) error {
	electable := !begun && slices.ContainsFunc(kept, func(s Survivor) bool { return mtm.Epoch(s.State.LastOnline) == mtm.Epoch(last.Num) })
	for _, s := range kept {
		reached := s.Connected.Intersect(last.Configured)
		switch {
		case electable && reached.IsMajorityOf(last.Configured):
			return fmt.Errorf("node %d reaches nodes %v, a majority of %v: no force is needed; remove lost nodes with drop-node", s.ID, reached, last.Configured)
		case electable && last.Sole() && last.Members.Has(s.ID):
			return fmt.Errorf("node %d holds the referee's grant: no force is needed; remove its peer with drop-node", s.ID)
		case !keep.Contains(reached) && s.Sealed():
			return fmt.Errorf("nodes %v have returned during an unfinished attempt: if they serve, run mtmctl reinit %d; if not, stop them for good", reached.Minus(keep), s.ID)
		case !keep.Contains(reached):
			return fmt.Errorf("nodes %v are alive, and connected to node %d: keep them too, or stop them for good", reached.Minus(keep), s.ID)
		}
	}
	return nil
}

// sourceOf picks the node that has every commit of the others. One that was online in the last generation has, at least prepared,
// all that was committed up to there, and nobody recovers beyond the generation that it knows. Nodes that all missed that generation
// may each have recovered something that the others lack.
func sourceOf(kept []Survivor, last mtm.Generation) (Survivor, error) {
	best := slices.MaxFunc(kept, func(a, b Survivor) int {
		return cmp.Or(cmp.Compare(a.State.LastOnline, b.State.LastOnline), cmp.Compare(b.ID, a.ID))
	})
	if len(kept) > 1 && best.State.LastOnline != last.Num {
		return best, fmt.Errorf("no kept node was online in the last generation, %v, so each may have commits that the others lack: "+
			"keep only one (node %d was online most recently), and add the others again", last, best.ID)
	}
	return best, nil
}

func verdictOn(gid mtm.GID, source Survivor, kept []Survivor) (Verdict, error) {
	v := Verdict{HeldTxn: HeldTxn{GID: gid}, Reason: ReasonNeverAgreed}
	witnesses := []Survivor{source}
	if i := slices.IndexFunc(source.Held, func(h HeldTxn) bool { return h.GID == gid }); i >= 0 {
		v.HeldTxn, v.Reason, witnesses = source.Held[i], ReasonNotAccepted, kept
	}
	var best mtm.Ballot
	for _, s := range witnesses {
		switch e := s.Evidence[gid]; {
		case e.Outcome == OutcomeCommitted || e.Outcome == OutcomeAborted:
			v.Commit, v.Reason = e.Outcome == OutcomeCommitted, ReasonKnown
			return v, nil
		case e.Finished:
			return v, fmt.Errorf("node %d has finished transaction %v, and its journal no longer tells how: keep only one node, and add the others again", s.ID, gid)
		case v.Reason != ReasonNeverAgreed && (best.Less(e.Accepted) || best == e.Accepted && v.Commit):
			best, v.Commit, v.Reason = e.Accepted, e.AcceptedCommit, ReasonAccepted
		}
	}
	if v.Reason == ReasonNotAccepted && slices.ContainsFunc(kept, func(s Survivor) bool { return s.ID == gid.Origin }) {
		v.Reason = ReasonNeverAgreed
	}
	return v, nil
}
