package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/admin/lifecycle"
	"mtm/internal/mtm"
)

// addResult is what add-node prints.
type addResult struct {
	Added  int                `json:"added"` // 0: none
	DryRun bool               `json:"dry_run"`
	Nodes  []admin.NodeChecks `json:"nodes"`
}

func newAddNode() *cobra.Command {
	t := target{}
	var o lifecycle.AddOptions
	var c change
	var wait time.Duration
	var skipRehearsal bool
	cmd := &cobra.Command{
		Use: "add-node ID=HOST:PORT", Short: "Add a node to a running cluster",
		Long: `add-node adds a node to the cluster. The new node's mtmd must be running, and its database must be empty.
It may run a different PostgreSQL version. Specify the existing nodes with --node: all of them, or at least
one that is online. Offline nodes learn of the new node when they return.

All prerequisites are checked first; if one is not met, nothing is changed. The new node then copies a donor
node, catches up on the commits made since, and becomes a member. The donor keeps serving clients. Missing
roles are copied; tablespaces are not.

A schema change on the donor restarts the copy, at most three times. If the donor fails, the copy continues
from another node; of the completed tables, only the differences are copied. If the copy fails or add-node is
interrupted, the new node is cleaned up. If the copy was already complete, run add-node again to finish.

With --dev, specify only the ID of a node in the dev cluster. "devcluster add-node" both creates and adds one.

Exit codes:
  0  the node is added; with --dry-run: the prerequisites are met
  1  failure, or --wait has passed; run add-node again
  2  invalid usage
  3  a node could not be reached
  4  a prerequisite is not met; nothing was changed`,
		Example: "  mtmctl add-node 4=db4:7433 --cert-dir certs --node 1=db1:7433 --node 2=db2:7433 --node 3=db3:7433",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return usageError{errors.New("which node? Specify it as id=host:port")}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			fresh, nodes, err := t.openFor(args[0])
			if err != nil {
				return err
			}
			defer t.close()
			r := addResult{DryRun: c.dryRun}
			var checks error
			ctx, cancel := context.WithTimeoutCause(cmd.Context(), wait, fmt.Errorf("timed out after --wait %v", wait))
			defer cancel()
			o.Progress = addProgress(cmd)
			if r.Nodes, checks = lifecycle.PrecheckAddWith(cmd.Context(), fresh, nodes, o); checks == nil && c.dryRun && !skipRehearsal {
				checks = lifecycle.WithRehearsal(ctx, r.Nodes, fresh, nodes, o)
			} else if checks == nil && !c.dryRun {
				if err = lifecycle.Add(ctx, fresh, nodes, o); err == nil {
					r.Added = fresh.ID
				}
			}
			if e := show(cmd, r, r.text); e != nil {
				return e
			}
			if checks != nil {
				return checks
			}
			return err
		},
	}
	t.addFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&o.Cluster, "cluster", "", "cluster name (default: from the new node's configuration)")
	f.BoolVar(&c.dryRun, "dry-run", false, "only check the prerequisites, and rehearse the copy; --output json lists every check")
	f.BoolVar(&skipRehearsal, "skip-rehearsal", false, "with --dry-run: do not rehearse the copy")
	f.BoolVarP(&c.yes, "yes", "y", false, "accepted for scripts: add-node destroys nothing, and never asks")
	o.OtherDonors = true // not so for reinit, whose donor may have been chosen because the nodes differ
	f.IntVar(&o.Donor, "donor", 0, "ID of the node to copy (default: any online node)")
	f.IntVar(&o.Jobs, "jobs", 4, "number of tables, or parts of large tables, to copy in parallel; at most 32")
	f.DurationVar(&wait, "wait", 24*time.Hour, "maximum time to wait")
	return cmd
}

// openFor is open, for a command about a node that is not one of the others.
func (t *target) openFor(word string) (fresh admin.Node, others []admin.Node, err error) {
	if t.dev == "" {
		if fresh, err = admin.ParseNode(word, true); err != nil {
			return fresh, nil, usageError{fmt.Errorf("node %q: %w", word, err)}
		}
		if !slices.Contains(t.nodes, word) { // $MTM_NODES may have it
			t.nodes = append(t.nodes, word)
		}
	} else if fresh.ID, err = strconv.Atoi(word); err != nil || !mtm.NodeID(fresh.ID).Valid() {
		return fresh, nil, usageError{fmt.Errorf("node %q: must be a number from 1 to %d", word, mtm.MaxNodes)}
	}
	all, err := t.open()
	if err != nil {
		return fresh, nil, err
	}
	found := false
	for _, n := range all {
		if n.ID == fresh.ID {
			fresh, found = n, true
			continue
		}
		others = append(others, n)
	}
	switch {
	case !found:
		err = usageError{fmt.Errorf("there is no node %d in %s (devcluster add-node creates one)", fresh.ID, t.dev)}
	case len(others) == 0:
		err = usageError{errors.New("no existing nodes specified: list them with --node")}
	}
	if err != nil {
		t.close()
	}
	return fresh, others, err
}

// addProgress prints a line when there is something new, at most one each second.
func addProgress(cmd *cobra.Command) func(admin.AddProgress) {
	var last admin.AddProgress
	var said time.Time
	return func(p admin.AddProgress) {
		if p == last || p.Phase == last.Phase && p.Note == "" && time.Since(said) < time.Second {
			return
		}
		last, said = p, time.Now()
		fmt.Fprintln(cmd.ErrOrStderr(), admin.ProgressLine(p))
	}
}

func (r addResult) text(w io.Writer) {
	initResult{Nodes: r.Nodes, DryRun: r.DryRun}.text(w)
	if r.Added != 0 {
		fmt.Fprintf(w, "node %d is added\n", r.Added)
	}
}
