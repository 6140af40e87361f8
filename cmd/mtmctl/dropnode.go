package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"mtm"
	"mtm/cmd/mtmctl/admin"
)

func newDropNode() *cobra.Command {
	var t target
	cmd := &cobra.Command{
		Use: "drop-node NODE", Short: "Permanently remove a node, running or not, from the cluster",
		Long: `drop-node removes the node with ID NODE from the cluster, so that it no longer counts toward a majority.
The specified nodes are tried in turn until one performs the removal. A majority of the nodes must be online.

A running node that is dropped refuses clients from then on, with an error that gives the reason. To rejoin,
it must be recreated and added with add-node.

drop-node waits until the specified nodes have no in-doubt transaction that involves NODE. If some remain after
30 seconds, it reports that: leave NODE running until they are resolved or, if NODE is down, restart the other
failed nodes.`,
		Example: "  mtmctl drop-node 3 --cert-dir /etc/mtm/certs --node 1=db1:7433 --node 2=db2:7433",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return usageError{errors.New("which node? Specify its ID")}
			}
			if id, err := strconv.Atoi(args[0]); err != nil || !mtm.NodeID(id).Valid() {
				return usageError{fmt.Errorf("node %q: must be a number from 1 to %d", args[0], mtm.MaxNodes)}
			}
			return nil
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
			r, err := admin.Drop(cmd.Context(), nodes, id)
			if errors.Is(err, admin.ErrDropsItself) {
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
	return cmd
}
