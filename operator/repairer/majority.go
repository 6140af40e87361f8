package repairer

import (
	"context"
	"fmt"
	"slices"

	"mtm/admin"
	"mtm/admin/majority"
	"mtm/internal/mtm"
	"mtm/internal/text/units"
	"mtm/proto/mtmpb"
)

// byMajority is the work of ByMajority.
func (r *repairer) byMajority(ctx context.Context) error {
	all, sources := r.IDs, r.Sources
	r.result.ByMajority = true
	if err := r.setStuckAside(ctx); err != nil {
		return err
	}
	if err := r.compare(ctx); err != nil {
		return err
	}
	if err := r.inPlace(ctx, r.planByVote); err != nil {
		return err
	}
	copied, err := r.giveFreshCopies(ctx)
	if copied {
		r.IDs, r.Sources = all, sources
		err = r.compare(ctx)
	}
	if copied && err == nil && len(r.definitions(true)) > 0 { // of a node that could not be compared before; a copy does not align all of them
		err = r.inPlace(ctx, r.planByVote)
	}
	if err == nil && r.result.isSound() && !r.DryRun {
		r.restartScrub(ctx)
	}
	r.refuseServers()
	return err
}

// restartScrub begins a pass if the last one has left a warning, which only the next can end. A failure leaves that warning, with its hint.
func (r *repairer) restartScrub(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	conn := r.conn(r.IDs[0], mtm.HomeDatabase)
	if scrub, err := conn.ChangeScrub(ctx, &mtmpb.ScrubChange{}); err == nil && len(scrub.Skipped) > 0 {
		_, _ = conn.ChangeScrub(ctx, &mtmpb.ScrubChange{Start: true})
	}
}

// arbiter chooses a node that no majority contradicts, or the trusted one. Without such a node it records a refusal, and gives 0.
func (r *repairer) arbiter(subject string, wrong mtm.NodeSet, split bool) int {
	sound := r.compared().Minus(wrong)
	switch {
	case sound.Has(mtm.NodeID(r.Trust)):
		return r.Trust
	case sound != 0 && !split:
		return int(sound.IDs()[0])
	}
	hint := r.howToDecide(0)
	if r.Trust != 0 { // as when its rows and the majority's share a unique value
		hint = fmt.Sprintf("A majority contradicts node %d. Trust another node, or make all nodes equal to it: mtmctl verify --force --repair-from %[1]d", r.Trust)
	}
	r.refuse(subject, "no node agrees with a majority in all of them", hint)
	return 0
}

// planByVote has the nodes vote on each table in which something was found.
func (r *repairer) planByVote(ctx context.Context) (plan []TableRepair, _ error) {
	for _, t := range r.suspectTables() {
		steps, err := r.planTable(ctx, t)
		if isFatal(ctx, err) {
			return nil, fmt.Errorf("table %s: %w", t, err)
		}
		for _, step := range steps {
			if !slices.Contains(r.result.Reinit, step.Node) && !slices.ContainsFunc(r.result.Repairs, step.wasBusy) {
				plan = append(plan, step)
			}
		}
	}
	return plan, nil
}

// planTable gives a step for each node that is wrong in a table. If a row stays in dispute, it records a refusal.
func (r *repairer) planTable(ctx context.Context, t *suspectTable) (plan []TableRepair, err error) {
	if r.refuseLargeObjects(t) {
		return nil, nil
	}
	var vote admin.Vote
	var tally admin.Tally
	var mend *admin.Vote
	equal := t.rows.Name == "" && !t.unread // or it is local, or dropped
	if !equal {
		r.Compare.Progress("voting on the rows of %s", t)
		vote, tally, err = r.holdVote(ctx, t)
	}
	if t.damaged.Contains(r.compared()) {
		if len(r.IDs) < r.Configured.Len() {
			r.refuse("table "+t.String(), "all nodes that were compared show damage there, so another may have the only copy of some rows",
				"Bring that node online, or save the table with pg_dump on a direct connection to it, and give it a fresh copy with mtmctl reinit.")
			return nil, nil
		}
		r.Warn(fmt.Sprintf("all nodes show damage in table %s: a row that none of them has is lost, unless a backup has it", t))
	}
	switch open := tally.Undecided + tally.Distrusted; {
	case equal:
	case err != nil:
		r.refuse("table "+t.String(), "the nodes could not vote on its rows: "+err.Error(),
			"Remove the cause, and repeat the command. Or give the damaged node a fresh copy with mtmctl reinit.")
		return nil, err
	case tally.Materialized && t.damaged != 0 && !r.compared().Minus(t.damaged).IsMajorityOf(r.Configured):
		r.refuse("materialized view "+t.String(), "no majority of the nodes is undamaged there",
			"Run REFRESH MATERIALIZED VIEW through a gateway, and repeat the command.")
		return nil, nil
	case tally.Materialized: // it is rebuilt where its rows are right; the other nodes need a fresh copy
		outvoted, _ := r.voters().Outvoted(t.rows.Rows...)
		t.faulty = t.faulty.Minus(outvoted)
	case open > 0:
		r.refuse("table "+t.String(), "no majority of undamaged nodes agrees on "+units.Count(open, "row"), r.howToDecide(vote.Doubted))
		if tally.Distrusted > 0 || t.damaged != 0 { // a repair of the other rows would remove the evidence
			return nil, nil
		}
		fallthrough
	default:
		mend = &vote
	}
	for _, id := range r.IDs {
		if rows, outvoted := tally.Outvoted[id]; outvoted || t.faulty.Has(mtm.NodeID(id)) {
			plan = append(plan, TableRepair{TableName: t.TableName, Node: id, RepairedRows: rows, vote: mend, damaged: t.damaged.Has(mtm.NodeID(id))})
		}
	}
	return plan, nil
}

// holdVote finds the nodes that are doubted in a table, and counts the votes. It returns the vote that changes the rows.
func (r *repairer) holdVote(ctx context.Context, t *suspectTable) (vote admin.Vote, tally admin.Tally, err error) {
	at := max(slices.IndexFunc(r.IDs, func(id int) bool { return !slices.Contains(r.result.Reinit, id) }), 0)
	count := func() {
		tally, err = admin.RepairByVote(ctx, r.conn(r.IDs[at], t.DatabaseID), vote, r.counter())
	}
	vote = admin.Vote{Table: t.Table, DryRun: true, Rule: majority.Rule{Configured: r.Configured, Damaged: t.damaged, Doubted: t.damaged}}
	count()
	first, straying := vote, mtm.NodeSet(0)
	for id, rows := range tally.Outvoted {
		if rows.Inserted > 0 {
			vote.Doubted = vote.Doubted.With(mtm.NodeID(id))
		}
		if rows.Deleted > 0 {
			straying = straying.With(mtm.NodeID(id))
		}
	}
	if straying.IsMajorityOf(r.Configured) { // fewer change no vote
		vote.Straying = straying
	}
	disputed := tally.Undecided+tally.Distrusted > 0 || straying != 0 || tally.Materialized
	for _, id := range r.IDs {
		if err == nil && disputed && !t.damaged.Has(mtm.NodeID(id)) {
			var blank int64
			if blank, err = admin.CountBlankPages(ctx, r.conn(id, t.DatabaseID), t.Table); blank > 0 {
				t.damaged = t.damaged.With(mtm.NodeID(id))
			}
		}
	}
	vote.Damaged, vote.Doubted, vote.Trusted = t.damaged, vote.Doubted.Union(t.damaged), mtm.NodeID(r.Trust)
	if err == nil && vote != first {
		count()
	}
	vote.DryRun = false
	return vote, tally, err
}

// refuse records what is not repaired, and the way on.
func (r *repairer) refuse(subject, why, hint string) {
	r.result.Refused = append(r.result.Refused, Refusal{subject, why, hint})
}

// howToDecide tells the operator how to decide what no majority decides.
func (r *repairer) howToDecide(doubted mtm.NodeSet) string {
	switch sound := r.compared().Minus(doubted); sound.Len() {
	case 0:
		return "All nodes show damage there. Restore a backup, or choose the best node for mtmctl verify --force --repair-from."
	case 1:
		return fmt.Sprintf("Only node %d shows no damage there. Run mtmctl repair --trust %[1]d", sound.IDs()[0])
	}
	return "mtmctl verify shows the values, with --skip for a node that cannot read them. Choose the node that is right, and repeat with --trust and its ID."
}
