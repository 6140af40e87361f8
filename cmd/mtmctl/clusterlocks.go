package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"mtm/admin"
)

// changeWait bounds one node's attempt at a change of the whole cluster.
const changeWait = 30 * time.Second

func newClusterLocks() *cobra.Command {
	var t target
	var flags change
	cmd := &cobra.Command{
		Use: "cluster-locks [on|off]", Short: "Show or change whether locks and SERIALIZABLE hold across nodes",
		Long: `cluster-locks shows or changes the setting cluster_locks. While it is on, advisory locks, SELECT ... FOR UPDATE
and SERIALIZABLE hold across nodes. While it is off, they hold within each node.

It is on in a new cluster, and an upgrade leaves it as it is. One reachable node is enough: the change is
replicated, and survives restarts. Locks that sessions already hold keep their scope.`,
		Example: "  mtmctl cluster-locks on --cert-dir certs --node 1=db1:7433",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 1 || len(args) == 1 && args[0] != "on" && args[0] != "off" {
				return usageError{errors.New("specify on, off, or nothing to show the setting")}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if flags.dryRun && len(args) == 1 {
				return t.dryRunClusterLocks(cmd, args[0] == "on")
			}
			var on bool
			err := t.firstToSucceed(cmd.Context(), func(ctx context.Context, node *admin.Conn) (err error) {
				if len(args) == 0 {
					on, err = node.ClusterLocks(ctx)
					return err
				}
				on = args[0] == "on"
				return node.SetClusterLocks(ctx, on)
			})
			if err != nil {
				return err
			}
			return show(cmd, map[string]bool{"cluster_locks": on}, func(w io.Writer) { _, _ = fmt.Fprintln(w, "cluster_locks is", onOff(on)) })
		},
	}
	t.addFlags(cmd)
	flags.addFlags(cmd)
	return withExitCodes(cmd, exitNotReachable)
}

// dryRunClusterLocks checks that a node answers.
func (t *target) dryRunClusterLocks(cmd *cobra.Command, on bool) error {
	var is bool
	err := t.firstToSucceed(cmd.Context(), func(ctx context.Context, node *admin.Conn) (err error) {
		is, err = node.ClusterLocks(ctx)
		return err
	})
	if err != nil {
		return err
	}
	return showDryRun(cmd, fmt.Sprintf("turn cluster_locks %s; it is %s", onOff(on), onOff(is)))
}

func onOff(on bool) string {
	if on {
		return "on"
	}
	return "off"
}

// firstToSucceed tries call on the specified nodes in turn. The error is that of all.
func (t *target) firstToSucceed(ctx context.Context, call func(context.Context, *admin.Conn) error) error {
	nodes, err := t.open()
	if err != nil {
		return err
	}
	defer t.close()
	var failed error
	for _, n := range nodes {
		limited, cancel := context.WithTimeout(ctx, changeWait)
		err := call(limited, n.Admin)
		cancel()
		if err == nil {
			return nil
		}
		failed = errors.Join(failed, fmt.Errorf("%s: %w", n.Peer, err))
	}
	return failed
}
