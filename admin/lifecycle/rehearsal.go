package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"mtm/admin"
	"mtm/internal/mtm"
	"mtm/sql/schema"
)

// A rehearsal is a real copy into a scratch database beside the node's own, which is then dropped. It finds whatever would stop the copy,
// without a list of the known obstacles.

// CheckRehearsal names the prerequisite that a rehearsal of the copy succeeds.
const CheckRehearsal = "rehearsal"

// rehearsalTries is the least number of attempts: a change of the schema ends one.
const rehearsalTries = 2

// Rehearse has fresh rehearse a copy of one of nodes, and tries the donors in turn as Add does. The check is only a warning if the rehearsal
// was incomplete.
func Rehearse(ctx context.Context, fresh admin.Node, nodes []admin.Node, o AddOptions) admin.Check {
	c := admin.Check{Name: CheckRehearsal, Severity: string(schema.Fatal)}
	gap, err := rehearse(ctx, fresh, nodes, o)
	switch {
	case err != nil:
		c.Detail, c.Fix = "the copy would fail: "+err.Error(), "remove the cause, and run the command again"
	case gap != "":
		c.Severity, c.Detail, c.Fix = string(schema.Warning), gap, "for a full rehearsal, free some disk space on the node"
	default:
		c.OK, c.Detail = true, "a copy into a scratch database has succeeded"
	}
	return c
}

func rehearse(ctx context.Context, fresh admin.Node, nodes []admin.Node, o AddOptions) (gap string, err error) {
	ctx, uninvite := context.WithCancel(ctx)
	defer uninvite()
	donors, err := inviteToDonors(ctx, fresh, nodes, o)
	if err != nil {
		return "", err
	}
	var theirs admin.NodeChecks
	if err := donors[0].Admin.Call(ctx, "precheck", Request{NodeID: donors[0].ID, Nodes: nodes}, &theirs); err != nil || theirs.Facts == nil {
		return "", errors.Join(fmt.Errorf("node %d does not report its encoding and locale", donors[0].ID), err)
	}
	tell := func(p admin.AddProgress) error {
		if p.Rehearsal = true; o.Progress != nil {
			o.Progress(p)
		}
		return nil
	}
	for try := range max(rehearsalTries, len(donors)) {
		donor := donors[try%len(donors)]
		gap, err = fresh.Admin.Rehearse(ctx, admin.RehearseRequest{Donor: mtm.NodeID(donor.ID), Peer: donor.Peer, Jobs: o.Jobs, Locale: admin.LocaleOf(*theirs.Facts)}, tell)
		if err == nil || ctx.Err() != nil {
			break
		}
	}
	return gap, err
}

// inviteToDonors returns the nodes that fresh may copy until ctx ends. There is at least one.
func inviteToDonors(ctx context.Context, fresh admin.Node, nodes []admin.Node, o AddOptions) (invited []admin.Node, err error) {
	nodes, says := AskStatus(ctx, nodes)
	var donors []admin.Node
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
		err = nil
		if !member { // a configured node needs no invitation
			err = n.Admin.InviteGuest(ctx, mtm.NodeID(fresh.ID))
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
func WithRehearsal(ctx context.Context, checks []admin.NodeChecks, fresh admin.Node, nodes []admin.Node, o AddOptions) error {
	if hasCopy(ctx, fresh) {
		return nil
	}
	c := Rehearse(ctx, fresh, nodes, o)
	if checks[0].Checks = append(checks[0].Checks, c); c.Fatal() {
		return admin.ErrPrecheck
	}
	return nil
}
