package main

import (
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"

	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/operator/runbook"
)

// quorumReport is what force-quorum prints.
type quorumReport struct {
	Keep           []mtm.NodeID  `json:"keep"`
	Drop           []mtm.NodeID  `json:"drop"`
	LastGenNum     uint64        `json:"last_gen_num"` // the newest generation that a kept node knows
	LastGenMembers []mtm.NodeID  `json:"last_gen_members"`
	GenNum         uint64        `json:"gen_num"`          // the forced one
	Source         mtm.NodeID    `json:"source,omitempty"` // the kept node that the others recover from
	Nodes          []keptNode    `json:"nodes"`
	MayBeLost      []string      `json:"may_be_lost"`
	InDoubt        []doubtfulTxn `json:"in_doubt"`
	AlreadyForced  bool          `json:"already_forced"`
	DryRun         bool          `json:"dry_run"`
	Serving        bool          `json:"serving"`
}

type keptNode struct {
	ID         mtm.NodeID `json:"id"`
	Member     bool       `json:"member"` // of the last generation
	LastOnline uint64     `json:"last_online"`
	Behind     bool       `json:"behind"` // the source
}

type doubtfulTxn struct {
	GID     string             `json:"gid"`
	Outcome string             `json:"outcome"` // as mtm.outcome() will tell
	Reason  coordinator.Reason `json:"reason"`
	ReadBy  string             `json:"read_by,omitempty"` // a committed transaction that may have read what is rolled back
	Parts   []string           `json:"parts,omitempty"`   // of a group: the GIDs that its clients know
}

var verdictReasons = map[coordinator.Reason]string{
	coordinator.ReasonKnown:       "a kept node knows the outcome",
	coordinator.ReasonNeverAgreed: "it cannot have committed anywhere",
	coordinator.ReasonAccepted:    "a kept node had accepted or voted for this outcome; the lost nodes may have told its client otherwise",
	coordinator.ReasonNotAccepted: "no kept node had accepted a commit; the lost nodes may have committed it",
}

func newQuorumReport(p runbook.QuorumPlan) quorumReport {
	r := quorumReport{
		LastGenNum: p.Last.Num, LastGenMembers: p.Last.Members.IDs(), GenNum: max(p.Gen.Num, p.Last.Num), Source: p.Source,
		AlreadyForced: p.Done, MayBeLost: []string{}, InDoubt: []doubtfulTxn{},
	}
	var source coordinator.Survivor
	for _, s := range p.Kept {
		if r.Keep = append(r.Keep, s.ID); s.ID == p.Source {
			source = s
		}
	}
	lost := p.Last.Configured.Minus(mtm.Nodes(r.Keep...))
	r.Drop = lost.IDs()
	for _, s := range p.Kept {
		r.Nodes = append(r.Nodes, keptNode{
			ID: s.ID, Member: p.Last.Members.Has(s.ID), LastOnline: s.State.LastOnline, Behind: s.State.LastOnline < source.State.LastOnline,
		})
	}
	if !p.Done {
		r.MayBeLost = mayBeLost(source, p.Last, lost)
	}
	for _, v := range p.Verdicts {
		t := doubtfulTxn{GID: v.GID.String(), Outcome: coordinator.OutcomeAborted, Reason: v.Reason, Parts: partsOf(v.GID, p.Kept)}
		if v.Commit {
			t.Outcome = coordinator.OutcomeCommitted
		} else if v.Reason != coordinator.ReasonKnown && v.Reason != coordinator.ReasonNeverAgreed && !v.ReadBy.IsZero() {
			t.ReadBy = v.ReadBy.String()
		}
		r.InDoubt = append(r.InDoubt, t)
	}
	return r
}

// partsOf names the transactions of a group.
func partsOf(group mtm.GID, kept []coordinator.Survivor) (names []string) {
	for _, s := range kept {
		if at := slices.IndexFunc(s.Held, func(h coordinator.HeldTxn) bool { return h.GID == group }); at >= 0 && names == nil {
			for _, part := range s.Held[at].Parts.Of(group) {
				names = append(names, part.String())
			}
		}
	}
	return names
}

// mayBeLost lists the acknowledged commits that the kept nodes may lack.
func mayBeLost(source coordinator.Survivor, last mtm.Generation, lost mtm.NodeSet) (list []string) {
	switch {
	case source.State.LastOnline < last.Num:
		list = append(list, fmt.Sprintf("All that nodes %v committed after generation %d, in which node %d was last online, unless it has recovered it.",
			lost, source.State.LastOnline, source.ID))
	case lost.IsMajorityOf(last.Configured):
		list = append(list, fmt.Sprintf("All that nodes %v committed if they went on without the kept nodes, which cannot tell whether they did.", lost))
	case last.Configured.Len() == 2:
		list = append(list, fmt.Sprintf("All that node %d committed if a referee let it go on alone. Node %d has not heard of that.", lost.IDs()[0], source.ID))
	}
	if source.Missed > 0 {
		list = append(list, fmt.Sprintf("At least %d commits that node %d has heard of and does not have.", source.Missed, source.ID))
	}
	return append(list, fmt.Sprintf("The last commits on nodes %v of sessions with mtm.wait_peer_commits = off.", lost))
}

func (r quorumReport) writePlan(w io.Writer) {
	keep, drop := mtm.Nodes(r.Keep...), mtm.Nodes(r.Drop...)
	if r.AlreadyForced {
		_, _ = fmt.Fprintf(w, "A quorum is forced already: the cluster has nodes %v.\n", keep)
		return
	}
	_, _ = fmt.Fprintf(w, "Keep nodes %v and drop nodes %v. The last known generation is %d, with members %v.\n", keep, drop, r.LastGenNum, mtm.Nodes(r.LastGenMembers...))
	for _, n := range r.Nodes {
		if !n.Member {
			_, _ = fmt.Fprintf(w, "WARNING: node %d was not a member of that generation.\n", n.ID)
		}
		if n.Behind {
			_, _ = fmt.Fprintf(w, "Node %d is behind node %d, and recovers from it. Commits wait until it has.\n", n.ID, r.Source)
		}
	}
	printLines(w, "\nKept: every commit that was acknowledged while a kept node was a member.\nMay be lost:\n")
	for _, what := range r.MayBeLost {
		_, _ = fmt.Fprintln(w, "  -", what)
	}
	_, _ = fmt.Fprintln(w)
	r.writeDoubts(w)
	printLine(w, "")
	_, _ = fmt.Fprintf(w, "Fence nodes %v first: their mtmd must not start again. Out of reach of the kept nodes they may form a second cluster.\n", drop)
}

func (r quorumReport) writeDoubts(w io.Writer) {
	_, _ = fmt.Fprintf(w, "Transactions in doubt: %d\n", len(r.InDoubt))
	table := newTextTable(w)
	for _, t := range r.InDoubt {
		action, why := "roll back", verdictReasons[t.Reason]
		if t.Outcome == coordinator.OutcomeCommitted {
			action = "commit"
		}
		if t.ReadBy != "" {
			why += fmt.Sprintf(", and %s, which is committed, may have read it", t.ReadBy)
		}
		if len(t.Parts) > 0 {
			why += "; its clients know it as " + strings.Join(t.Parts, ", ")
		}
		table.row("  "+t.GID, action, why)
	}
	table.flush()
}

// writeResult repeats what differs from the plan that was shown.
func (r quorumReport) writeResult(w io.Writer, shown quorumReport) {
	if !r.AlreadyForced && !reflect.DeepEqual(r.InDoubt, shown.InDoubt) {
		_, _ = fmt.Fprintln(w, "The kept nodes have learned more since the plan was shown.")
		r.writeDoubts(w)
	}
	_, _ = fmt.Fprintf(w, "Nodes %v serve in generation %d. A lost node comes back only as a fresh copy: mtmctl reinit, or mtmctl add-node.\n", mtm.Nodes(r.Keep...), r.GenNum)
}
