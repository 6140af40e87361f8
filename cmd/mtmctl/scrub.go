package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/admin/overview"
	"mtm/proto/mtmpb"
)

func newScrub() *cobra.Command {
	var t target
	cmd := &cobra.Command{
		Use: "scrub", Short: "Show how far the cluster has compared its nodes by itself", Args: noArgs,
		Long: `The scrub compares all definitions, indexes and rows of the nodes in the background, once a week by default. It makes
the checks of verify in small steps, and advances while all nodes are online. A difference becomes an incident, which
status and check report with the command that repairs it. One online node is enough for these commands.`,
		Example: "  mtmctl scrub --cert-dir certs --node 1=db1:7433",
		RunE:    func(cmd *cobra.Command, _ []string) error { return t.changeScrub(cmd, &mtmpb.ScrubChange{}) },
	}
	t.addFlags(cmd)
	cmd.AddCommand(
		newScrubOrder("start", "Begin a pass now, or go on with a paused one", &mtmpb.ScrubChange{Start: true, Paused: new(false)}),
		newScrubOrder("pause", "Stop comparing until scrub start", &mtmpb.ScrubChange{Paused: new(true)}),
		newScrubPace(),
	)
	return withExitCodes(cmd, exitNotReachable)
}

// newScrubOrder makes a command that sends the order as it is when the command runs.
func newScrubOrder(verb, short string, order *mtmpb.ScrubChange) *cobra.Command {
	var t target
	var flags change
	cmd := &cobra.Command{
		Use: verb, Short: short, Args: noArgs, Example: "  mtmctl scrub " + verb + " --cert-dir certs --node 1=db1:7433",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if flags.dryRun {
				return showDryRun(cmd, verb+" the scrub")
			}
			return t.changeScrub(cmd, order)
		},
	}
	t.addFlags(cmd)
	flags.addFlags(cmd)
	return withExitCodes(cmd, exitNotReachable)
}

func newScrubPace() *cobra.Command {
	order := &mtmpb.ScrubChange{}
	cmd := newScrubOrder("pace", "Change how hard and how often the scrub works", order)
	cmd.Example = "  mtmctl scrub pace --percent 20 --every 24h --cert-dir certs --node 1=db1:7433"
	percent := cmd.Flags().Uint32("percent", 0, "share of the time in which a pass works, with one session on each node; 3 in a new cluster")
	every := cmd.Flags().Duration("every", 0, "time from the start of one pass to the start of the next; 168h in a new cluster")
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		if cmd.Flags().Changed("percent") {
			order.Percent = percent
		}
		if cmd.Flags().Changed("every") {
			order.EverySeconds = new(int64(every.Seconds()))
		}
		err := admin.CheckScrubChange(order)
		if order.Percent == nil && order.EverySeconds == nil {
			err = errors.New("specify --percent, --every or both")
		}
		if err != nil {
			return usageError{err}
		}
		return nil
	}
	return cmd
}

func (t *target) changeScrub(cmd *cobra.Command, order *mtmpb.ScrubChange) error {
	var s overview.Scrub
	err := t.firstToSucceed(cmd.Context(), func(ctx context.Context, node *admin.Conn) (err error) {
		s, err = node.ChangeScrub(ctx, order)
		return err
	})
	if err != nil {
		return err
	}
	return show(cmd, s, func(w io.Writer) {
		printLine(w, "scrub: "+s.Text(time.Now()))
		printLine(w, fmt.Sprintf("pace: %d %% of the time, a pass every %s", s.Percent, overview.Span(time.Duration(s.EverySeconds)*time.Second)))
		for _, name := range s.Skipped {
			printLine(w, "skipped: "+name)
		}
	})
}
