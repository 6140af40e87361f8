package runbook

import (
	"context"
	"errors"
	"fmt"

	"mtm/admin"
	"mtm/admin/lifecycle"
)

// Rehearse adds the outcome of a rehearsal to the checks of a plan that is met, as a dry run does. The error is nil or ErrPrecheck.
func (plan *ReinitPlan) Rehearse(ctx context.Context, node admin.Node, o ReinitOptions) error {
	if !plan.Copy || o.SkipRehearsal {
		return nil
	}
	return lifecycle.WithRehearsal(ctx, plan.Nodes, node, plan.peers, o.AddOptions)
}

// rehearseFirst keeps Reinit from destroying data for a copy that would fail.
func (plan *ReinitPlan) rehearseFirst(ctx context.Context, node admin.Node, o ReinitOptions) error {
	if !plan.hasData || o.SkipRehearsal {
		return nil
	}
	c := lifecycle.Rehearse(ctx, node, plan.peers, o.AddOptions)
	if c.Fatal() {
		return fmt.Errorf("%w: node %d keeps its data, because %s; %s", admin.ErrPrecheck, node.ID, c.Detail, c.Fix)
	}
	if !c.OK {
		o.report("warning: %s", c.Detail)
	}
	now, err := PlanReinit(ctx, node, plan.peers, o) // the rehearsal may have taken hours
	if errors.Is(err, admin.ErrPrecheck) {
		return fmt.Errorf("%w:\n%s", err, lifecycle.Failed(now.Nodes))
	}
	return err
}
