package coordinator

import (
	"cmp"
	"fmt"
	"slices"

	"mtm/internal/mtm"
)

// This file plans a forced quorum. From the kept nodes' reports it picks the forced generation and the outcomes of in-doubt transactions. It changes
// nothing.

// Survivor is the state that a kept node reports for a forced quorum. PlanForce uses the reports to choose the forced generation, and to decide the
// transactions in doubt.
type Survivor struct {
	ID        mtm.NodeID
	State     mtm.RecGeneration
	Connected mtm.NodeSet // Connected are the nodes that the node is connected to, including itself.
	// Serves is true if the node may answer reads, and all members are online. mtmctl force-quorum waits for that before it returns.
	Serves bool
	// Forcing is true while the node finishes its in-doubt transactions as the source of a forced quorum.
	Forcing bool
	Dropped bool
	Leaving bool // Leaving is true if an operator has taken the node out of service (mtmctl drain), or the node is shutting down.
	// Truncated is true if the node needs a fresh copy, because the other nodes' journals no longer have what it lacks.
	Truncated bool
	Missed    int       // Missed counts the commits that the node has heard of but does not have. It may lack more.
	Held      []HeldTxn // Held lists, by GID, the transactions that the node holds prepared without an outcome, which the kept nodes must decide.
	// Evidence is what the node knows of the outcomes of its own in-doubt transactions, and of those that the caller of Node.Survivor has listed
	// because they are in doubt on other kept nodes.
	Evidence map[mtm.GID]Evidence
}

// HeldTxn is a transaction that a node holds prepared, without an outcome.
type HeldTxn struct {
	GID mtm.GID
	// ReadBy is a committed transaction that may have seen this one's changes, or zero. The operator is told of it if this one is aborted.
	ReadBy mtm.GID
	Parts  mtm.Parts // Parts names the transaction's parts, if it is a group.
}

// Evidence is what a node knows of a transaction's outcome.
type Evidence struct {
	// Outcome is "committed", "aborted", "in progress", or "" if the node does not know (Node.Outcome). The caller fills in outcomes that only the
	// journal still has (Node.InJournal).
	Outcome string
	// Finished is true if the transaction has ended on the node. Outcome may still be empty, since old outcomes are discarded.
	Finished       bool
	Accepted       mtm.Ballot // Accepted is the Paxos ballot at which the node last accepted an outcome, or zero if it accepted none.
	AcceptedCommit bool
}

// Sealed reports whether the node has voted for a forced generation, and has not entered it yet. Meanwhile it takes no part in commits or elections.
func (s Survivor) Sealed() bool { return mtm.Epoch(s.State.Vote.Num) > mtm.Epoch(s.State.Gen.Num) }

// Survivor returns this node's report for a forced quorum, with its evidence on the transactions in ask. The result may be relied on only after the
// node's pending journal records are durable. The node must be started.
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
		// Report the acceptances that a one-trip commit leaves implicit, since the kept nodes decide t by them. A member's yes vote accepts commit at
		// ballot 0. If the origin has accepted nothing yet, it cannot have decided to commit, which counts as accepting abort.
		if t.accepted.IsZero() && (t.voted || t.isOffered()) {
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

// boundToCommit reports whether this node has learned that t is committed, but is still preparing t, or waits for t's Deps. t will commit here even
// if a forced quorum comes first.
func (t *txn) boundToCommit() bool { return t.learned && t.outcome == undecided }

// superseded reports whether group g must have been aborted. That is so if one of its parts has since moved to a later group, is tracked on its own,
// or has finished, because a part leaves its group only after an abort (R2).
func (n *Node) superseded(g *txn) bool {
	return slices.ContainsFunc(g.payload.Parts.Of(g.gid), func(part mtm.GID) bool {
		return n.groupOf(part) != g || n.txns[part] != nil || n.finished(part)
	})
}

// HeldBy lists, in ascending order, the transactions that are in doubt on any kept node. To decide them, PlanForce needs each node's evidence on
// each.
func HeldBy(kept []Survivor) (gids []mtm.GID) {
	for _, s := range kept {
		for _, h := range s.Held {
			gids = append(gids, h.GID)
		}
	}
	slices.SortFunc(gids, func(a, b mtm.GID) int { return cmp.Or(cmp.Compare(a.Origin, b.Origin), cmp.Compare(a.Seq, b.Seq)) })
	return slices.Compact(gids)
}

// ForcePlan is the plan for a forced quorum: the new generation, its source node, and the outcomes of the transactions in doubt.
type ForcePlan struct {
	Last mtm.Generation // Last is the newest generation that any kept node knows of, before the plan is carried out.
	// Done is true if an earlier run of mtmctl force-quorum has already made exactly the kept nodes the whole cluster, so that nothing is left to do.
	// Gen, Source and Verdicts are then not set.
	Done bool
	// Gen is the forced generation, which consists of only the kept nodes. The Seal and Force events carry it.
	Gen mtm.Generation
	// Source is the kept node that has every commit of the others. It ends the in-doubt transactions, and is the first to enter Gen. The other kept
	// nodes recover from it.
	Source   mtm.NodeID
	Verdicts []Verdict
}

// Verdict is the outcome that a forced quorum assigns to an in-doubt transaction.
type Verdict struct {
	HeldTxn
	Commit bool
	Reason Reason
}

// Reason names the evidence on which a Verdict commits or aborts a transaction.
type Reason string

// These are the reasons for a Verdict. Only ReasonKnown and ReasonNeverAgreed guarantee that the outcome matches any decision that the lost nodes
// made.
const (
	// ReasonKnown means that a kept node knows the transaction's outcome.
	ReasonKnown Reason = "known"
	// ReasonNeverAgreed means that the transaction is aborted because the lost nodes cannot have committed it. Either the source never prepared it,
	// or its origin is kept and never proposed its commit.
	ReasonNeverAgreed Reason = "never_agreed"
	// ReasonAccepted means that the transaction gets the outcome that a kept node accepted at the highest ballot.
	ReasonAccepted Reason = "accepted"
	// ReasonNotAccepted means that the transaction is aborted because no kept node has accepted an outcome for it.
	ReasonNotAccepted Reason = "not_accepted"
)

// Force returns the event that carries out the plan on p.Source. It names the forced generation, and the in-doubt transactions to commit.
func (p ForcePlan) Force() Force {
	f := Force{Gen: p.Gen}
	for _, v := range p.Verdicts {
		if v.Commit {
			f.Commit = append(f.Commit, v.GID)
		}
	}
	return f
}

// PlanForce plans a forced quorum of the nodes in kept, which must not be empty, or returns why there may be none. The verdicts are final only if
// kept was collected after all those nodes were sealed, and so had stopped listening to the lost nodes. The caller must then use the generation that
// they voted for, not the plan's Gen, whose number is higher.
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

// needsForce returns an error if there must be no forced quorum of the nodes in keep: either an ordinary election can still succeed, or a node
// outside keep is still connected. begun is true if an earlier, unfinished attempt has already sealed a node.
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

// sourceOf picks the source: the kept node that has every commit of the others. A node that was online in the newest generation (last) qualifies: it
// has all commits up to then, at least prepared, and no kept node can have later ones. If several nodes are kept and none qualifies, sourceOf fails,
// because each may have recovered commits that the others lack.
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
