package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/proto/mtmpb"
)

func newFeeds() *cobra.Command {
	var t target
	cmd := &cobra.Command{
		Use: "feeds", Short: "List the logical replication slots, and the nodes that they stream from", Args: noArgs,
		Long: `feeds lists the lasting logical slots of the replicated databases, with the WAL that each holds. The states are:

  streaming, idle  the feed is on this node; other nodes refuse it
  moved            it was moved here, and its consumer has not connected yet
  unclaimed        no node has streamed a slot of this name
  spare            the feed is on another node
  refused          a consumer from another node has reached this slot on a direct connection
  lost             PostgreSQL has invalidated the slot, or its node was dropped or replaced
  unknown          the feed is on this node, which was not asked or did not answer`,
		Example: "  mtmctl feeds --cert-dir certs --node 1=db1:7433 --node 2=db2:7433",
		RunE: func(cmd *cobra.Command, _ []string) error {
			all, err := t.listFeeds(cmd.Context())
			if err != nil && len(all) == 0 {
				return err
			}
			return errors.Join(err, show(cmd, map[string][]admin.Feed{"feeds": all}, func(w io.Writer) {
				table := newTextTable(w, "SLOT", "NODE", "STATE", "DATABASE", "WAL")
				for _, f := range all {
					if f.Database == "" {
						table.row(f.Slot, fmt.Sprint(f.Node), string(f.State), "", "")
						continue
					}
					table.row(f.Slot, fmt.Sprint(f.Node), string(f.State), strconv.Quote(f.Database), fmt.Sprintf("%d MiB", f.WALBytes>>20))
				}
				table.flush()
			}))
		},
	}
	t.addFlags(cmd)
	cmd.AddCommand(newMoveFeed(), newForgetFeed())
	return withExitCodes(cmd, exitNotReachable)
}

// listFeeds also gives what the others said if some nodes fail.
func (t *target) listFeeds(ctx context.Context) (all []admin.Feed, failed error) {
	if _, err := t.open(); err != nil {
		return nil, err
	}
	defer t.close()
	all = []admin.Feed{}
	order := func(a, b admin.Feed) int { return cmp.Or(cmp.Compare(a.Slot, b.Slot), cmp.Compare(a.Node, b.Node)) }
	for _, node := range t.connections {
		limited, cancel := context.WithTimeout(ctx, changeWait)
		theirs, err := node.Feeds(limited)
		cancel()
		failed = errors.Join(failed, err)
		for _, f := range theirs {
			if at, found := slices.BinarySearchFunc(all, f, order); !found {
				all = slices.Insert(all, at, f)
			} else if f.State != admin.FeedUnknown {
				all[at] = f
			}
		}
	}
	return all, failed
}

func oneSlot(_ *cobra.Command, args []string) error {
	if len(args) != 1 {
		return usageError{errors.New("specify the name of one replication slot")}
	}
	return nil
}

type movedFeed struct {
	Slot string `json:"slot"`
	Node int    `json:"node"`
}

func newMoveFeed() *cobra.Command {
	t := target{needsEachNode: true}
	var flags change
	var to int
	var keep bool
	cmd := &cobra.Command{
		Use: "move SLOT --to NODE", Short: "Let a feed stream from another node", Args: oneSlot,
		Long: `move records that a slot streams from NODE, which must be online. All other nodes refuse it from then on. It creates no
slot and copies no position: follow "Move a feed" in docs/change-feeds.md, or rows are lost. The consumer is refused
until it has given up the position that it had on the old node.`,
		Example: "  mtmctl feeds move orders --to 2 --cert-dir certs --node 2=db2:7433",
		RunE: func(cmd *cobra.Command, args []string) error {
			nodes, err := t.open()
			if err != nil {
				return err
			}
			defer t.close()
			at := slices.IndexFunc(nodes, func(n admin.Node) bool { return n.ID == to })
			if at < 0 {
				return usageError{errors.New("--to must be the number of one of the specified nodes")}
			}
			move := &mtmpb.FeedChange{Slot: args[0], DryRun: flags.dryRun}
			if keep {
				move.Action = mtmpb.FeedChange_MOVE_KEEPING_POSITION
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), changeWait)
			defer cancel()
			all, err := t.connections[at].ChangeFeed(ctx, move)
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(all, func(f admin.Feed) bool { return f.Slot == args[0] && f.Database != "" }) {
				reportProgress(cmd, fmt.Sprintf("node %d has no such slot yet: copy a spare slot there, or have the consumer copy the data again", to))
			} else if !keep {
				reportProgress(cmd, fmt.Sprintf("warning: the slot on node %d has no changes from before it was created; "+
					"those that the consumer has not read from the old node are lost", to))
			}
			if flags.dryRun {
				return showDryRun(cmd, fmt.Sprintf("move feed %q to node %d", args[0], to))
			}
			return show(cmd, movedFeed{Slot: args[0], Node: to}, func(w io.Writer) { _, _ = fmt.Fprintf(w, "feed %q is on node %d\n", args[0], to) })
		},
	}
	t.addFlags(cmd)
	flags.addFlags(cmd)
	cmd.Flags().IntVar(&to, "to", 0, "number of the node that the feed is to stream from")
	cmd.Flags().BoolVar(&keep, "keep-position", false, "accept the consumer's position: only if it was read from this very slot")
	return withExitCodes(cmd, exitNotReachable)
}

func newForgetFeed() *cobra.Command {
	var t target
	var flags change
	cmd := &cobra.Command{
		Use: "forget SLOT", Short: "Forget a feed whose node and consumer are gone", Args: oneSlot,
		Long: `forget removes the record of a slot's node, and drops no slot. The next node that streams that name keeps it. A feed
whose slot is dropped on its node is forgotten without this command. One reachable node is enough.`,
		Example: "  mtmctl feeds forget orders --cert-dir certs --node 2=db2:7433",
		RunE: func(cmd *cobra.Command, args []string) error {
			err := t.firstToSucceed(cmd.Context(), func(ctx context.Context, node *admin.Conn) error {
				_, err := node.ChangeFeed(ctx, &mtmpb.FeedChange{Slot: args[0], Action: mtmpb.FeedChange_FORGET, DryRun: flags.dryRun})
				return err
			})
			switch {
			case err != nil:
				return err
			case flags.dryRun:
				return showDryRun(cmd, fmt.Sprintf("forget feed %q", args[0]))
			}
			return show(cmd, map[string]string{"slot": args[0]}, func(w io.Writer) { _, _ = fmt.Fprintf(w, "feed %q is forgotten\n", args[0]) })
		},
	}
	t.addFlags(cmd)
	flags.addFlags(cmd)
	return withExitCodes(cmd, exitNotReachable)
}
