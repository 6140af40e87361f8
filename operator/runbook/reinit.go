package runbook

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"mtm/admin"
	"mtm/admin/lifecycle"
)

// Reinit carries out a plan of PlanReinit, and returns when node serves again. After an error a new plan continues the work.
// It rehearses the copy before it destroys data: with ErrPrecheck nothing was changed.
//
// The node is dropped and added, never refilled in place: it has forgotten its votes and acceptances, so it must not count until the
// others have decided all that depended on them.
func Reinit(ctx context.Context, node admin.Node, plan ReinitPlan, o ReinitOptions) error {
	if len(plan.peers) == 0 {
		return errors.New("the plan names no other node")
	}
	if err := plan.rehearseFirst(ctx, node, o); err != nil {
		return err
	}
	if plan.Drop {
		o.report("dropping node %d from the cluster", node.ID)
		if err := lifecycle.AskToDrop(ctx, plan.peers, node.ID, &lifecycle.Dropped{}); err != nil {
			return fmt.Errorf("drop node %d: %w", node.ID, err)
		}
	}
	if !plan.Copy {
		if o.Progress == nil {
			o.Progress = func(admin.AddProgress) {}
		}
		_, _ = lifecycle.Introduce(ctx, node, plan.peers, o.Donor) // they refuse if it has joined meanwhile
		return lifecycle.WaitMember(ctx, node, plan.peers, o.Progress)
	}
	generation, err := awaitReleased(ctx, node.ID, plan.peers, o)
	if err != nil {
		return err
	}
	if plan.Discard {
		o.report("discarding the old copy of node %d", node.ID)
		req := admin.DiscardRequest{
			SystemIdentifier: plan.system, Generation: generation, Locale: plan.locale,
			DiscardLocalData: o.DiscardLocalData, DiscardDirectWrites: o.DiscardDirectWrites,
		}
		if err := discard(ctx, node, req, o); err != nil {
			return err
		}
	}
	o.Renewal = true
	if checks, err := lifecycle.PrecheckAddWith(ctx, node, plan.peers, o.AddOptions); err != nil {
		return fmt.Errorf("node %d is dropped and empty, and cannot be added yet:\n%s", node.ID, lifecycle.Failed(checks)) // not ErrPrecheck: something was changed
	}
	o.Former = true
	return lifecycle.Add(ctx, node, plan.peers, o.AddOptions)
}

// awaitReleased waits until the cluster needs nothing of node id any more, and returns the generation in which that holds.
func awaitReleased(ctx context.Context, id int, peers []admin.Node, o ReinitOptions) (uint64, error) {
	for said := ""; ; {
		says := askStandings(ctx, peers)
		cluster := newestOnline(says, id)
		if slices.Contains(cluster.Configured, id) {
			return 0, fmt.Errorf("node %d is configured again in generation %d: is another reinit or add-node running?", id, cluster.GenNum)
		}
		why := stillNeeded(cluster, says, id)
		if why == "" {
			return cluster.GenNum, nil
		}
		if why != said {
			said = why
			o.report("waiting: %s", why)
		}
		if err := waitPoll(ctx); err != nil {
			return 0, fmt.Errorf("%s: %w", why, err)
		}
	}
}

// stillNeeded says why the copy of the dropped node id must be kept; "": it need not.
//
// The members are a majority, so every majority of a transaction's acceptors includes one of them. If all have decided the transactions
// that counted on id, no later ballot can choose otherwise.
func stillNeeded(cluster standing, says []standing, id int) string {
	if cluster.GenNum == 0 {
		return "no other node is online"
	}
	for _, member := range cluster.Members {
		at := slices.IndexFunc(says, func(s standing) bool { return s.NodeID == member })
		switch {
		case at < 0 || !says[at].online() || says[at].GenNum != cluster.GenNum:
			return fmt.Sprintf("node %d is not online in generation %d", member, cluster.GenNum)
		case slices.Contains(says[at].CountsOn, id):
			return fmt.Sprintf("node %d has undecided transactions that count on node %d", member, id)
		}
	}
	return ""
}

// discard returns when the node waits to be added, with an empty database.
func discard(ctx context.Context, node admin.Node, req admin.DiscardRequest, o ReinitOptions) error {
	if _, err := awaitCopy(ctx, node, admin.InspectRequest{}, o); err != nil {
		return err
	}
	refused := node.Admin.DiscardCopy(ctx, req)
	if refused != nil && !errors.Is(refused, admin.ErrNotReachable) { // the order may cut off its own answer
		return fmt.Errorf("node %d keeps its old copy: %w", node.ID, refused)
	}
	state, err := awaitCopy(ctx, node, admin.InspectRequest{}, o)
	if err == nil && (state.Phase != admin.CopyWaiting || !state.Blank) {
		return errors.Join(fmt.Errorf("node %d has not discarded its old copy", node.ID), refused)
	}
	return err
}
