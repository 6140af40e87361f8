package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/admin/lifecycle"
	"mtm/operator/runbook"
)

func newDropNode() *cobra.Command {
	var t target
	var c change
	cmd := &cobra.Command{
		Use: "drop-node NODE", Short: "Permanently remove a node, running or not, from the cluster",
		Long: `drop-node removes the node with ID NODE from the cluster, so that it no longer counts toward a majority.
The specified nodes are tried in turn until one performs the removal. A majority of the nodes must be online.

A running node that is dropped refuses clients from then on, with an error that gives the reason. To rejoin,
it needs a fresh copy: see reinit. On a terminal drop-node asks first, unless --yes is specified.

drop-node waits until the specified nodes have no in-doubt transaction that involves NODE. If some remain after
30 seconds, it reports that: leave NODE running until they are resolved or, if NODE is down, restart the other
failed nodes.

Exit codes:
  0  the node is dropped; with --dry-run: it could be dropped now
  1  failure, or the cluster has no such node
  2  invalid usage
  3  no node could be reached
  4  with --dry-run: a prerequisite is not met
  7  not confirmed; nothing was changed`,
		Example: "  mtmctl drop-node 3 --cert-dir certs --node 1=db1:7433 --node 2=db2:7433",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return usageError{errors.New("which node? Specify its ID")}
			}
			_, err := parseNodeID(args[0])
			return err
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			id, _ := strconv.Atoi(args[0])
			if !cmd.Flags().Changed("node") { // $MTM_NODES may have it
				t.nodes = slices.DeleteFunc(t.nodes, func(n string) bool { return strings.HasPrefix(n, args[0]+"=") })
			}
			nodes, err := t.open()
			if err != nil {
				return err
			}
			defer t.close()
			if c.dryRun {
				return showDropPlan(cmd, nodes, id)
			}
			if err := c.confirmOnTerminal(cmd, fmt.Sprintf("Drop node %d? It can return only with a fresh copy.", id)); err != nil {
				return err
			}
			r, err := lifecycle.DropWithProgress(cmd.Context(), nodes, id, func(line string) { reportProgress(cmd, line) })
			if errors.Is(err, lifecycle.ErrDropsItself) {
				return usageError{err}
			}
			if err != nil {
				return err
			}
			return show(cmd, r, func(w io.Writer) {
				fmt.Fprintf(w, "node %d is dropped; the cluster has nodes %s\n", r.Dropped, ids(r.Configured))
				if len(r.NeededBy) > 0 {
					fmt.Fprintf(w, "but %s may have in-doubt transactions that need its vote: leave node %d running until mtmctl status shows none\n",
						strings.Join(r.NeededBy, ", "), r.Dropped)
				}
			})
		},
	}
	t.addFlags(cmd)
	c.addDestructiveFlags(cmd)
	return cmd
}

// dropDryRun is what drop-node --dry-run prints.
type dropDryRun struct {
	Node   int  `json:"node"`
	DryRun bool `json:"dry_run"`
	runbook.DropPlan
}

func showDropPlan(cmd *cobra.Command, nodes []admin.Node, id int) error {
	plan, err := runbook.PrecheckDrop(cmd.Context(), nodes, id)
	if errors.Is(err, lifecycle.ErrDropsItself) {
		return usageError{err}
	}
	if plan.Checks == nil {
		return err
	}
	return errors.Join(err, show(cmd, dropDryRun{Node: id, DryRun: true, DropPlan: plan}, func(w io.Writer) {
		if err == nil {
			_, _ = fmt.Fprintf(w, "node %d would be dropped; the cluster would have nodes %s\n", id, ids(plan.Remaining))
		}
		initResult{Nodes: []admin.NodeChecks{{Peer: "the cluster", Checks: plan.Checks}}, DryRun: true}.text(w)
	}))
}
