package repairer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"mtm/admin"
	"mtm/admin/lifecycle"
	"mtm/admin/overview"
	"mtm/admin/verify"
	"mtm/internal/mtm"
	"mtm/internal/process/retry"
	"mtm/operator/runbook"
)

// stuckWait is how long repair waits for a node to come online, or to say that it cannot.
const stuckWait = time.Minute

// setStuckAside leaves the nodes out of the comparison that cannot apply what the others have committed. They need a fresh copy.
func (r *repairer) setStuckAside(ctx context.Context) error {
	var stuck mtm.NodeSet
	for _, id := range r.IDs {
		is, err := r.isStuck(ctx, id)
		if err != nil {
			return fmt.Errorf("node %d: %w. To repair the others, add --skip %[1]d", id, err)
		}
		if is {
			stuck = stuck.With(mtm.NodeID(id))
			if r.result.Faults[id], err = admin.ReadFaults(ctx, r.conn(id, mtm.HomeDatabase)); err != nil {
				return fmt.Errorf("node %d: %w", id, err)
			}
		}
	}
	r.needsCopy(stuck)
	var ids []int
	var sources []verify.Source
	for i, id := range r.IDs {
		if !stuck.Has(mtm.NodeID(id)) {
			ids, sources = append(ids, id), append(sources, r.Sources[i])
		}
	}
	if r.IDs, r.Sources = ids, sources; len(ids) < 2 {
		return fmt.Errorf("%w: fewer than two nodes are online. Give the others a fresh copy with mtmctl reinit", admin.ErrPrecheck)
	}
	return nil
}

// isStuck waits until a node is online, or keeps failing to catch up.
func (r *repairer) isStuck(ctx context.Context, id int) (stuck bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, stuckWait)
	defer cancel()
	var status struct {
		overview.Details
		Status mtm.Status `json:"status"`
	}
	has := func(is func(overview.Warning) bool) bool { return slices.ContainsFunc(status.Problems, is) }
	known := retry.Await(ctx, 200*time.Millisecond, func() bool {
		var raw json.RawMessage
		if raw, err = r.conn(id, mtm.HomeDatabase).Status(ctx); err == nil {
			status.Details = overview.Details{}
			err = json.Unmarshal(raw, &status)
		}
		stuck = status.Status != mtm.StatusOnline && status.Status != mtm.StatusIsolated && has(func(w overview.Warning) bool {
			return w.Code == overview.CodeTooFarBehind || w.Code == overview.CodeRetrying && !has(overview.Warning.StopsNode)
		})
		return err != nil || stuck || status.Status == mtm.StatusOnline
	})
	if !known || ctx.Err() != nil {
		return false, fmt.Errorf("%w: it has not come online in %v (see mtmctl status)", admin.ErrNotReachable, stuckWait)
	}
	return stuck, err
}

// giveFreshCopies replaces the nodes that are still wrong, if nothing is in dispute: a node may have the only copy of a disputed row.
func (r *repairer) giveFreshCopies(ctx context.Context) (copied bool, _ error) {
	r.chooseDonor()
	for _, id := range r.result.Reinit {
		if r.result.Donor != 0 && r.result.Faults[id].Bypassed && (!r.DryRun || !slices.Contains(r.IDs, id)) { // after a dry run, the donor is not repaired
			if err := r.keepParentsOf(ctx, id); err != nil {
				return false, err
			}
		}
		if r.DryRun && r.result.Faults[id].Bypassed && !slices.ContainsFunc(r.result.Undone, func(w DirectWrite) bool { return w.Node == id }) {
			r.result.Undone = append(r.result.Undone, DirectWrite{id, r.howToSave(id)})
		}
	}
	if len(r.result.Refused) > 0 {
		r.result.Donor = 0
	}
	if r.result.Donor == 0 || len(r.result.Reinit) == 0 || r.DryRun {
		return false, nil
	}
	if _, err := r.conn(r.result.Donor, mtm.HomeDatabase).ClearIncidents(ctx, r.result.Faults[r.result.Donor].Seen); err != nil { // it may be quarantined for what is repaired
		return false, fmt.Errorf("node %d: %w", r.result.Donor, err)
	}
	for len(r.result.Reinit) > 0 {
		id := r.result.Reinit[0]
		if err := r.reinit(ctx, id); err != nil {
			return false, fmt.Errorf("give node %d a fresh copy: %w", id, err)
		}
		r.result.Reinit, r.result.Copied = r.result.Reinit[1:], append(r.result.Copied, id)
	}
	return true, nil
}

// chooseDonor finds a node in which nothing is wrong, and notes the nodes that differ from it.
func (r *repairer) chooseDonor() {
	if r.result.isHeldUp() {
		return
	}
	differences, faulty := r.unmended(), mtm.NodeSet(0)
	for _, t := range r.suspectTables() {
		if !r.DryRun { // else the tables would have been repaired
			differences, faulty = append(differences, t.rows.Rows...), faulty.Union(t.damaged)
		}
	}
	for _, id := range r.result.Reinit {
		faulty = faulty.With(mtm.NodeID(id))
	}
	outvoted, split := r.voters().Outvoted(differences...)
	if outvoted.Union(faulty) == 0 && !split {
		return
	}
	if r.Trust != 0 && r.isTrustedAgainst(outvoted, faulty) {
		outvoted = 0
	}
	const subject = "the definitions and tables that still differ"
	donor := r.arbiter(subject, outvoted.Union(faulty), split)
	if donor == 0 {
		return
	}
	if !r.DryRun { // else the roles would have been repaired
		if gainers := r.gainers(donor, r.result.Definitions...); len(gainers) > 0 && donor != r.Trust {
			r.refuseAccess(subject, donor, gainers)
			return
		}
	}
	r.result.Donor = donor
	r.needsCopy(faulty.Union(r.voters().Unlike(mtm.NodeID(donor), differences...)))
}

// unmended are the definitions that still differ; in a dry run, those that would.
func (r *repairer) unmended() []verify.Difference {
	return slices.DeleteFunc(r.definitions(false), func(d verify.Difference) bool {
		return r.DryRun && r.sourceOf(d, 0) != 0 && !slices.ContainsFunc(r.result.Mended, func(step DefinitionRepair) bool {
			return step.databaseID == d.DatabaseID && step.MayNeedCopy() && (step.Error != "" || slices.Contains(step.Left, d.Kind+" "+d.Name))
		})
	})
}

// isTrustedAgainst reports whether only faulty nodes outvote the trusted one.
func (r *repairer) isTrustedAgainst(outvoted, faulty mtm.NodeSet) bool {
	return faulty.Contains(r.compared().Minus(outvoted))
}

func (r *repairer) reinit(ctx context.Context, id int) error {
	var others []admin.Node
	for _, other := range slices.Sorted(maps.Keys(r.Nodes)) {
		if r.conn(other, mtm.HomeDatabase); other != id {
			others = append(others, r.Nodes[other])
		}
	}
	o := runbook.ReinitOptions{
		AddOptions: lifecycle.AddOptions{Donor: r.result.Donor, Progress: r.CopyProgress},
		Report:     func(line string) { r.Compare.Progress("%s", line) }, DiscardLocalData: r.DiscardData,
		DiscardDirectWrites: r.result.Faults[id].Bypassed, // which a repair undoes in any case
	}
	plan, err := runbook.PlanReinit(ctx, r.Nodes[id], others, o)
	if errors.Is(err, admin.ErrPrecheck) {
		return fmt.Errorf("%w:\n%s", err, lifecycle.Failed(plan.Nodes))
	} else if err != nil {
		return err
	}
	proposal := Proposal{
		Comparison: r.result.Result, Copy: &plan, CopyTo: id,
		Question: fmt.Sprintf("Node %d cannot be repaired in place. Replace its copy by one of node %d?", id, r.result.Donor),
	}
	if o.DiscardDirectWrites {
		proposal.Undone = []DirectWrite{{id, r.howToSave(id)}}
	}
	if err := r.Confirm(proposal); err != nil {
		return err
	}
	if err := runbook.Reinit(ctx, r.Nodes[id], plan, o); err != nil {
		return fmt.Errorf("%w. Go on with mtmctl reinit %d --donor %d%s", err, id, r.result.Donor, DiscardFlag(o.DiscardLocalData || o.DiscardDirectWrites))
	}
	_ = r.conn(id, mtm.HomeDatabase).RecordEvent(ctx, overview.EventReinit, fmt.Sprintf("node %d has a fresh copy", id)) // the history is best effort
	return nil
}

// DiscardFlag is what mtmctl reinit needs for a node with data of its own.
func DiscardFlag(needed bool) string {
	if needed {
		return " --discard-local-data"
	}
	return ""
}
