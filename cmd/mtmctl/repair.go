package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/internal/mtm"
	"mtm/operator/repairer"
)

const repairHelp = `repair compares the nodes as verify does, and mends what is wrong while clients keep writing. It shows its plan, and asks.

It gives each role, definition and row the version that a majority of the nodes has, and so undoes writes that bypassed
the gateway. On each node that was wrong in a table, it rebuilds that table's indexes and maps. It then compares again.
As a last resort, it gives a node that is still wrong, or cannot catch up, a fresh copy, as reinit does. If the nodes
are equal in the end, it clears their incidents, which ends a quarantine.

It refuses to change a row on which no majority agrees, or on which only damaged nodes agree, to break a foreign key,
and to give a node a role or a privilege that it lacks. It then names the node that --trust should name, if it can
tell. It can be repeated after any failure.

It logs in at the gateways, as verify does: PGUSER, PGPASSWORD and the other libpq variables apply.

Exit codes:
  0  the nodes are equal
  1  failure
  2  invalid usage
  3  a node could not be reached
  4  a prerequisite of a fresh copy is not met
  5  the nodes still differ, or a foreign key is broken; with --dry-run: they differ
  6  undecided, because data kept changing; run it again
  7  not confirmed`

func newRepair() *cobra.Command {
	var f verifyFlags
	cmd := &cobra.Command{
		Use: "repair", Short: "Repair damaged nodes from the majority, while they are in use", Long: repairHelp, Args: noArgs,
		Example: "  mtmctl repair --dry-run --cert-dir certs --node db1:7433\n  mtmctl repair --trust 2",
		RunE:    func(cmd *cobra.Command, _ []string) error { return f.repair(cmd, repairer.ByMajority) },
	}
	f.addComparing(cmd)
	f.fix.addDestructiveFlags(cmd)
	cmd.Flags().IntVar(&f.fix.trust, "trust", 0, "ID of the node that decides what no majority decides, which privileges roles have, or what would break a foreign key, in the tables in which it shows no damage")
	cmd.Flags().BoolVar(&f.fix.discardData, "discard-local-data", false, "let a fresh copy destroy data that is not replicated, such as the rows of unlogged tables")
	return cmd
}

// repair connects to the nodes, has mend do the work, and prints its report.
func (f *verifyFlags) repair(cmd *cobra.Command, mend func(context.Context, repairer.Options) (repairer.Report, error)) error {
	o, err := f.repairOptions(cmd)
	if err != nil {
		return err
	}
	defer f.close()
	if o.Nodes, err = f.nodesOf(cmd.Context(), o.IDs); err != nil {
		return err
	}
	r, err := mend(cmd.Context(), o)
	if r.Result == nil || errors.Is(err, errDeclined) {
		return err
	}
	if shown := show(cmd, r, func(w io.Writer) { repairText(w, r) }); err != nil || shown != nil {
		return errors.Join(err, shown)
	}
	if len(r.Reinit) > 0 {
		return errDiffer
	}
	return verdictOf(r.Result)
}

// repairOptions gives all but the connections to the nodes.
func (f *verifyFlags) repairOptions(cmd *cobra.Command) (o repairer.Options, err error) {
	o = repairer.Options{
		From: f.fix.from, Force: f.fix.force, Trust: f.fix.trust, DiscardData: f.fix.discardData, DryRun: f.fix.dryRun, Direct: map[int]string{},
		Confirm: func(p repairer.Proposal) error { return f.propose(cmd, p) }, Unattended: f.fix.yes, HidesPlan: f.hidesPlan(),
		Warn: func(line string) { reportProgress(cmd, "warning: "+line) }, CopyProgress: addProgress(cmd),
	}
	if o.Sources, o.Compare, err = f.comparison(cmd); err != nil {
		return o, err
	}
	for _, s := range o.Sources {
		id, err := strconv.Atoi(s.Name)
		if err != nil {
			return o, err
		}
		if o.IDs, o.Configured = append(o.IDs, id), o.Configured.With(mtm.NodeID(id)); f.dev != "" {
			o.Direct[id] = s.URL
		}
	}
	for _, skipped := range f.skip {
		id, err := strconv.Atoi(skipped)
		if err != nil || !mtm.NodeID(id).Valid() {
			return o, usageError{fmt.Errorf("--skip %s: must be the ID of a node", skipped)}
		}
		o.Configured = o.Configured.With(mtm.NodeID(id))
	}
	for flag, id := range map[string]int{"--repair-from": o.From, "--trust": o.Trust} {
		if id != 0 && !slices.Contains(o.IDs, id) {
			return o, usageError{fmt.Errorf("%s %d: the nodes to compare are %s", flag, id, ids(o.IDs))}
		}
	}
	return o, nil
}

func (f *verifyFlags) hidesPlan() bool { return f.fix.yes && f.quiet }

// propose shows a plan, after the last comparison unless --yes answers the question, and asks.
func (f *verifyFlags) propose(cmd *cobra.Command, p repairer.Proposal) error {
	w := cmd.ErrOrStderr()
	if p.Copy != nil {
		reinitResult{Node: p.CopyTo, ReinitPlan: *p.Copy}.describe(w)
	}
	if !f.fix.yes {
		verifyText(w, p.Comparison)
	}
	if !f.hidesPlan() {
		repairPlanText(w, p.Plan, true)
		directWritesText(w, p.Undone)
	}
	return f.fix.confirm(cmd, p.Question)
}

// nodesOf connects to nodes. The address of one that --node does not give is taken from the others.
func (t *target) nodesOf(ctx context.Context, wanted []int) (map[int]admin.Node, error) {
	given, err := t.open()
	if err != nil {
		return nil, err
	}
	known := slices.Clone(given)
	nodes := map[int]admin.Node{}
	for _, id := range wanted {
		find := func() int { return slices.IndexFunc(known, func(n admin.Node) bool { return n.ID == id }) }
		for ; find() < 0 && len(given) > 0; given = given[1:] {
			var members []admin.Node
			err = ask(ctx, given[0], "nodes", &members)
			known = append(known, members...)
		}
		if find() < 0 {
			return nil, errors.Join(fmt.Errorf("the address of node %d is unknown: specify it with --node", id), err)
		}
		node := known[find()]
		if node.Admin, err = t.dial(node.Peer, id); err != nil {
			return nil, err
		}
		nodes[id] = node
	}
	return nodes, nil
}
