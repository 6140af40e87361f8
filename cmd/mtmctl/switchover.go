package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

func newSwitchover() *cobra.Command {
	var t target
	var flags change
	cmd := &cobra.Command{
		Use: "switchover [NODE]", Short: "Make another node the leader",
		Long: `switchover makes the node with ID NODE the leader, which serves all sessions with mtm.route = leader. NODE must be
online. Without NODE, the lowest online node other than the leader is chosen.

The former leader finishes the commits in progress, and then ends those sessions with SQLSTATE 57P01. Their open
transactions are rolled back. Clients that connect meanwhile wait for the new leader. Other sessions stay open.`,
		Example: "  mtmctl switchover 2 --cert-dir certs --node 1=db1:7433",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 {
				return usageError{fmt.Errorf("unexpected argument %q", args[1])}
			}
			req := &mtmpb.SwitchoverRequest{}
			if len(args) == 1 {
				id, err := parseNodeID(args[0])
				if err != nil {
					return err
				}
				req.To = uint32(id)
			}
			var leader int
			err := t.firstToSucceed(cmd.Context(), func(ctx context.Context, node *admin.Conn) (err error) {
				if flags.dryRun {
					leader, err = nextLeader(ctx, node, int(req.To))
				} else {
					leader, err = node.Switchover(ctx, req)
				}
				return err
			})
			if err != nil {
				return err
			}
			if flags.dryRun {
				return showDryRun(cmd, fmt.Sprintf("make node %d the leader", leader))
			}
			return show(cmd, map[string]int{"leader": leader}, func(w io.Writer) { _, _ = fmt.Fprintf(w, "node %d is the leader\n", leader) })
		},
	}
	t.addFlags(cmd)
	flags.addFlags(cmd)
	return withExitCodes(cmd, exitNotReachable)
}

// nextLeader is the leader after a switchover to that node, by the status of the node that is asked; 0: to any other.
func nextLeader(ctx context.Context, node *admin.Conn, to int) (int, error) {
	var s struct {
		ID     int        `json:"node_id"`
		Status mtm.Status `json:"status"`
		Online []int      `json:"gen_members_online"`
		Leader int        `json:"leader"`
	}
	if err := node.Call(ctx, "status", nil, &s); err != nil {
		return 0, err
	}
	if s.Status != mtm.StatusOnline {
		return 0, fmt.Errorf("node %d is not online: use another node", s.ID)
	}
	for _, id := range s.Online {
		if id == to || to == 0 && id != s.Leader {
			return id, nil
		}
	}
	if to == 0 {
		return 0, errors.New("no node other than the leader is online")
	}
	return 0, fmt.Errorf("node %d cannot be the leader: only nodes %v are online", to, s.Online)
}
