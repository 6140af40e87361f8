package repairer

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"mtm/admin"
	"mtm/admin/majority"
	"mtm/admin/verify"
	"mtm/internal/mtm"
)

// fromOneNode is the work of FromOneNode.
func (r *repairer) fromOneNode(ctx context.Context) error {
	if err := r.compare(ctx); err != nil || r.From == 0 {
		return err
	}
	if !r.Force {
		if err := r.checkSource(ctx); err != nil {
			return err
		}
	}
	err := r.inPlace(ctx, r.planFromOne)
	if r.result.Donor = r.From; !r.result.isHeldUp() {
		r.needsCopy(r.voters().Unlike(mtm.NodeID(r.From), r.unmended()...))
	}
	r.refuseServers()
	return err
}

func (r *repairer) planFromOne(ctx context.Context) (plan []TableRepair, _ error) {
	for _, t := range r.suspectTables() {
		steps, err := r.planFromSource(ctx, r.From, t)
		if plan = append(plan, steps...); err != nil {
			return nil, err
		}
	}
	return plan, nil
}

// checkSource fails if the repair would overwrite what a majority agrees on, or would copy a damaged table.
func (r *repairer) checkSource(ctx context.Context) error {
	source := mtm.NodeID(r.From)
	var wrong []string
	if outvoted, _ := r.voters().Outvoted(r.definitions(true)...); outvoted.Has(source) {
		wrong = append(wrong, "roles")
	}
	if outvoted, _ := r.voters().Outvoted(r.definitions(false)...); outvoted.Has(source) {
		wrong = append(wrong, "definitions")
	}
	for _, t := range r.suspectTables() {
		outvoted, _ := r.voters().Outvoted(t.rows.Rows...)
		if outvoted = outvoted.Union(t.damaged); !outvoted.Has(source) && t.rows.More { // only a vote covers the rows that are not listed
			tally, err := admin.RepairByVote(ctx, r.conn(r.From, t.DatabaseID), admin.Vote{Table: t.Table, DryRun: true}, r.counter())
			if isFatal(ctx, err) {
				return err
			}
			if _, listed := tally.Outvoted[r.From]; listed || err != nil || tally.Distrusted > 0 {
				outvoted = outvoted.With(source)
			}
		}
		if outvoted.Has(source) {
			wrong = append(wrong, "table "+t.String())
		}
	}
	if len(wrong) == 0 {
		return nil
	}
	return fmt.Errorf("%w: node %d is damaged, or a majority may contradict it, in: %s. Run mtmctl repair, or add --force",
		admin.ErrPrecheck, r.From, strings.Join(wrong, ", "))
}

// wonBy is the vote on t that has a fixed winner.
func (t *suspectTable) wonBy(source int) *admin.Vote {
	return &admin.Vote{Table: t.Table, Rule: majority.Rule{Winner: mtm.NodeID(source)}}
}

// planFromSource counts what would change in a table on each node.
func (r *repairer) planFromSource(ctx context.Context, source int, t *suspectTable) (plan []TableRepair, _ error) {
	counting := *t.wonBy(source)
	counting.DryRun = true
	unsure := t.rows.More || slices.ContainsFunc(t.rows.Rows, func(d verify.Difference) bool { return d.Undecided })
	for _, id := range r.IDs {
		node := mtm.NodeID(id)
		if id == source || !unsure && !r.voters().Unlike(mtm.NodeID(source), t.rows.Rows...).Union(t.damaged).Has(node) {
			continue
		}
		r.Compare.Progress("counting the differences of %s on node %d", t, id)
		tally, err := admin.RepairByVote(ctx, r.conn(id, t.DatabaseID), counting, r.counter())
		if isFatal(ctx, err) {
			return nil, fmt.Errorf("node %d, table %s: %w", id, t, err)
		}
		step := TableRepair{TableName: t.TableName, Node: id, RepairedRows: tally.Done, vote: t.wonBy(source), damaged: t.damaged.Has(node)}
		if err != nil && !t.damaged.Has(node) { // a damaged table may be readable once it is rebuilt
			step.Error = err.Error()
		}
		if step.ChangesRows() || err != nil || t.damaged.Has(node) {
			plan = append(plan, step)
		}
	}
	return plan, nil
}
