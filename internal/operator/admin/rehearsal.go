package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"mtm"
	"mtm/sql/schema"
)

// A rehearsal is a real copy into a scratch database beside the node's own, which is then dropped. It finds whatever would stop the copy,
// without a list of the known obstacles.

// CheckRehearsal names the prerequisite that a rehearsal of the copy succeeds.
const CheckRehearsal = "rehearsal"

// rehearsalTries is the least number of attempts: a change of the schema ends one.
const rehearsalTries = 2

// Rehearse has fresh rehearse a copy of one of nodes, and tries the donors in turn as Add does. The check is only a warning if the rehearsal
// was incomplete, or a release without rehearsals takes part.
func Rehearse(ctx context.Context, fresh Node, nodes []Node, o AddOptions) Check {
	c := Check{Name: CheckRehearsal, Severity: string(schema.Fatal)}
	gap, err := rehearse(ctx, fresh, nodes, o)
	switch {
	case errors.Is(err, ErrTooOld):
		c.Severity, c.Detail, c.Fix = string(schema.Warning), "the copy could not be rehearsed: "+err.Error(), "upgrade mtm on all nodes first"
	case err != nil:
		c.Detail, c.Fix = "the copy would fail: "+err.Error(), "remove the cause, and run the command again"
	case gap != "":
		c.Severity, c.Detail, c.Fix = string(schema.Warning), gap, "for a full rehearsal, free some disk space on the node"
	default:
		c.OK, c.Detail = true, "a copy into a scratch database has succeeded"
	}
	return c
}

func rehearse(ctx context.Context, fresh Node, nodes []Node, o AddOptions) (gap string, err error) {
	node, ok := fresh.Admin.(Rehearser)
	if !ok {
		return "", ErrTooOld
	}
	ctx, uninvite := context.WithCancel(ctx)
	defer uninvite()
	donors, err := inviteToDonors(ctx, fresh, nodes, o)
	if err != nil {
		return "", err
	}
	var theirs NodeChecks
	if err := donors[0].Admin.Call(ctx, "precheck", request{NodeID: donors[0].ID, Nodes: nodes}, &theirs); err != nil || theirs.Facts == nil {
		return "", errors.Join(fmt.Errorf("node %d does not report its encoding and locale", donors[0].ID), err)
	}
	tell := func(p AddProgress) error {
		if p.Rehearsal = true; o.Progress != nil {
			o.Progress(p)
		}
		return nil
	}
	for try := range max(rehearsalTries, len(donors)) {
		donor := donors[try%len(donors)]
		gap, err = node.Rehearse(ctx, RehearseRequest{Donor: mtm.NodeID(donor.ID), Peer: donor.Peer, Jobs: o.Jobs, Locale: LocaleOf(*theirs.Facts)}, tell)
		if err == nil || ctx.Err() != nil || errors.Is(err, ErrTooOld) {
			break
		}
	}
	return gap, err
}

// inviteToDonors returns the nodes that fresh may copy until ctx ends. There is at least one.
func inviteToDonors(ctx context.Context, fresh Node, nodes []Node, o AddOptions) (invited []Node, err error) {
	nodes, says := askStatus(ctx, nodes)
	var donors []Node
	var member bool
	for i, n := range nodes {
		if says[i].mayDonate(says, o.Donor) {
			n.ID, member = says[i].NodeID, slices.Contains(says[i].Configured, fresh.ID)
			donors = append(donors, n)
		}
	}
	if o.Donor != 0 {
		donors = o.order(donors)
	}
	err = errors.New("no donor node is online")
	for _, n := range donors {
		if host, ok := n.Admin.(Rehearser); member { // every release lets a configured node copy it
			err = nil
		} else if err = ErrTooOld; ok {
			err = host.InviteGuest(ctx, mtm.NodeID(fresh.ID))
		}
		if err == nil {
			invited = append(invited, n)
		}
	}
	if len(invited) == 0 {
		return nil, err
	}
	return invited, nil
}

// WithRehearsal adds the outcome of Rehearse to the checks of PrecheckAddWith, which must be met. The error is nil or ErrPrecheck.
func WithRehearsal(ctx context.Context, checks []NodeChecks, fresh Node, nodes []Node, o AddOptions) error {
	if hasCopy(ctx, fresh) {
		return nil
	}
	c := Rehearse(ctx, fresh, nodes, o)
	if checks[0].Checks = append(checks[0].Checks, c); c.Fatal() {
		return ErrPrecheck
	}
	return nil
}

// Rehearse adds the outcome of a rehearsal to the checks of a plan that is met, as a dry run does. The error is nil or ErrPrecheck.
func (plan *ReinitPlan) Rehearse(ctx context.Context, node Node, o ReinitOptions) error {
	if !plan.Copy || o.SkipRehearsal {
		return nil
	}
	return WithRehearsal(ctx, plan.Nodes, node, plan.peers, o.AddOptions)
}

// rehearseFirst keeps Reinit from destroying data for a copy that would fail.
func (plan *ReinitPlan) rehearseFirst(ctx context.Context, node Node, o ReinitOptions) error {
	if !plan.hasData || o.SkipRehearsal {
		return nil
	}
	c := Rehearse(ctx, node, plan.peers, o.AddOptions)
	if c.Fatal() {
		return fmt.Errorf("%w: node %d keeps its data, because %s; %s", ErrPrecheck, node.ID, c.Detail, c.Fix)
	}
	if !c.OK {
		o.report("warning: %s", c.Detail)
	}
	now, err := PlanReinit(ctx, node, plan.peers, o) // the rehearsal may have taken hours
	if errors.Is(err, ErrPrecheck) {
		return fmt.Errorf("%w:\n%s", err, Failed(now.Nodes))
	}
	return err
}
