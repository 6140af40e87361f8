package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"mtm/admin"
)

func newPause() *cobra.Command {
	return holdCommand("pause", "Pause elections for planned maintenance",
		`pause stops the specified nodes from starting or voting in elections, so that a node can be restarted without
being excluded and having to catch up. The pause persists across restarts, and mtmctl status shows it.
Specify all nodes.

WARNING: until resume, losing a node blocks commits on all other nodes. They wait for that node, and fail
after permit_timeout.`,
		"elections are paused: losing a node blocks commits on all nodes until it returns, or until mtmctl resume")
}

func newResume() *cobra.Command {
	return holdCommand("resume", "Resume elections after a pause", "resume enables elections again on the specified nodes. Specify all nodes.", "elections are resumed")
}

func holdCommand(method, short, long, done string) *cobra.Command {
	var t target
	var flags change
	cmd := &cobra.Command{
		Use: method, Short: short, Long: long, Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			nodes, err := t.open()
			if err != nil {
				return err
			}
			defer t.close()
			if flags.dryRun {
				return dryRunHold(cmd, nodes, method)
			}
			if err := hold(cmd.Context(), nodes, method); err != nil {
				return err
			}
			return show(cmd, map[string]bool{"paused": method == "pause"}, func(w io.Writer) { fmt.Fprintln(w, done) })
		},
	}
	t.addFlags(cmd)
	flags.addFlags(cmd)
	return withExitCodes(cmd, exitNotReachable)
}

// dryRunHold checks that every node answers.
func dryRunHold(cmd *cobra.Command, nodes []admin.Node, method string) error {
	ctx, cancel := context.WithTimeout(cmd.Context(), changeWait)
	defer cancel()
	var failed error
	for _, n := range nodes {
		failed = errors.Join(failed, n.Admin.Call(ctx, "status", nil, nil))
	}
	if failed != nil {
		return failed
	}
	return showDryRun(cmd, fmt.Sprintf("%s elections on %d nodes", method, len(nodes)))
}

// hold tells every node, and what failed.
func hold(ctx context.Context, nodes []admin.Node, method string) error {
	all, _ := askAll(ctx, nodes, method)
	var failed error
	for _, n := range all {
		if n.Err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", n.Peer, n.Err))
		}
	}
	if failed != nil {
		return fmt.Errorf("%w\nThese nodes keep their previous state, even after a restart: run mtmctl %s again when they are reachable. It succeeded on any other nodes", failed, method)
	}
	return nil
}
