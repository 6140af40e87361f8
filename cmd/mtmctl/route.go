package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/sql/schema"
)

const routeUsage = "leader: one node serves all sessions, so that applications see one server; local: each node serves its own"

func newRoute() *cobra.Command {
	var t target
	var flags change
	var route schema.Route
	cmd := &cobra.Command{
		Use: "route [local|leader]", Short: "Show or change whether one node serves all sessions",
		Long: `route shows or changes the value of mtm.route for sessions that have none of their own. With leader, one node serves
them all, new sequences are dense, and transaction IDs do not go back when the leader changes. With local, each node
serves the sessions that dial it.

One reachable node is enough. Open sessions stay where they are, and existing sequences keep their mode:
only the leader can use a dense one.`,
		Example: "  mtmctl route leader --cert-dir certs --node 1=db1:7433",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 1 || len(args) == 1 && route.Set(args[0]) != nil {
				return usageError{errors.New("specify local, leader, or nothing to show the setting")}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			now := route
			err := t.firstToSucceed(cmd.Context(), func(ctx context.Context, node *admin.Conn) (err error) {
				if route != "" && !flags.dryRun {
					return node.SetRoute(ctx, route)
				}
				now, err = node.Route(ctx)
				return err
			})
			switch {
			case err != nil:
				return err
			case route != "" && flags.dryRun:
				return showDryRun(cmd, fmt.Sprintf("set route to %s; it is %s", route, now))
			}
			return show(cmd, map[string]schema.Route{"route": now}, func(w io.Writer) { _, _ = fmt.Fprintln(w, "route is", now) })
		},
	}
	t.addFlags(cmd)
	flags.addFlags(cmd)
	return withExitCodes(cmd, exitNotReachable)
}
