package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/operator/runbook"
)

// moveResult is what move-node prints.
type moveResult struct {
	runbook.Move
	DryRun bool `json:"dry_run"`
}

func newMoveNode() *cobra.Command {
	var t target
	var c change
	cmd := &cobra.Command{
		Use: "move-node ID=HOST:PORT...", Short: "Change the address of a node",
		Long: `move-node tells the cluster that a node has a new address, for other nodes and for clients. Start the node there
first, with that address as peer_advertise. If several nodes have moved, name them all. No majority is needed.
The other nodes are found by themselves, and one that is away learns the address when it reaches any of them.

A host name whose IP address changes needs no command.`,
		Example: "  mtmctl move-node 3=db9:7433 --cert-dir certs",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return usageError{errors.New("which node? Specify it as id=host:port")}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			defer t.close()
			moved, err := t.openMoved(args)
			if err != nil {
				return err
			}
			plan, err := runbook.PlanMove(cmd.Context(), moved, func(a runbook.Address) (*admin.Conn, error) { return t.dial(a.Peer, a.ID) })
			if err == nil && !c.dryRun {
				err = plan.Apply(cmd.Context())
			}
			if err != nil {
				return err
			}
			r := moveResult{plan, c.dryRun}
			return show(cmd, r, r.text)
		},
	}
	t.addFlags(cmd)
	c.addFlags(cmd)
	return withExitCodes(cmd, exitNotReachable, exitPrecheck)
}

func (t *target) openMoved(args []string) ([]admin.Node, error) {
	moved, err := admin.ParseNodes(args, true)
	if err != nil {
		return nil, usageError{fmt.Errorf("node %w", err)}
	}
	return moved, t.dialAll(moved)
}

func (r moveResult) text(w io.Writer) {
	for _, n := range r.Nodes {
		_, _ = fmt.Fprintf(w, "node %d: %s, and for clients %s\n", n.ID, n.Peer, cmp.Or(n.Conninfo, "unknown"))
	}
	if len(r.Away) > 0 {
		_, _ = fmt.Fprintf(w, "not reached: %s\n", ids(r.Away))
	}
	if r.DryRun {
		_, _ = fmt.Fprintln(w, "dry run: nothing was changed")
	}
}
