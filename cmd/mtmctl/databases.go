package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"mtm/admin"
)

// listedDatabase is a database, and the nodes whose servers have it.
type listedDatabase struct {
	admin.Database
	Nodes []string `json:"nodes"` // their addresses
}

func newDatabases() *cobra.Command {
	var t target
	cmd := &cobra.Command{
		Use: "databases", Short: "List the databases of the nodes' servers, and whether they are replicated", Args: noArgs,
		Long: `databases lists the databases of the specified nodes, without template0 and template1. Each is "replicated",
"unreplicated", or "excluded" if you have declared that it is local on purpose.`,
		Example: "  mtmctl databases --cert-dir certs --node 1=db1:7433 --node 2=db2:7433",
		RunE: func(cmd *cobra.Command, _ []string) error {
			all, err := t.listDatabases(cmd.Context())
			if len(all) == 0 {
				return err
			}
			return errors.Join(err, show(cmd, map[string][]listedDatabase{"databases": all}, func(w io.Writer) { databasesText(w, all) }))
		},
	}
	t.addFlags(cmd)
	cmd.AddCommand(newAddDatabase(), newExcludeDatabase())
	return withExitCodes(cmd, exitNotReachable)
}

// listDatabases also gives what the others said if some nodes fail.
func (t *target) listDatabases(ctx context.Context) (all []listedDatabase, failed error) {
	nodes, err := t.open()
	if err != nil {
		return nil, err
	}
	defer t.close()
	for _, n := range nodes {
		var theirs []admin.Database
		if err := ask(ctx, n, "databases", &theirs); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", n.Peer, err))
		}
		for _, d := range theirs {
			at := slices.IndexFunc(all, func(l listedDatabase) bool { return l.Database == d })
			if at < 0 {
				at, all = len(all), append(all, listedDatabase{Database: d})
			}
			all[at].Nodes = append(all[at].Nodes, n.Peer)
		}
	}
	slices.SortStableFunc(all, func(a, b listedDatabase) int { return cmp.Compare(a.Name, b.Name) })
	return all, failed
}

func databasesText(w io.Writer, all []listedDatabase) {
	table := newTextTable(w, "DATABASE", "STATE", "ON")
	for _, d := range all {
		table.row(strconv.Quote(d.Name), string(d.State), strings.Join(d.Nodes, " "))
	}
	table.flush()
}

func newExcludeDatabase() *cobra.Command {
	var t target
	var flags change
	var e admin.Exclusion
	cmd := &cobra.Command{
		Use: "exclude NAME", Short: "Declare that a database is local on purpose",
		Long: `A write through a gateway into a database that is not replicated gets a warning, and status names that database.
exclude ends both, on all nodes. It changes no data, and the database need not exist yet. One reachable node is enough.`,
		Example: "  mtmctl databases exclude cron --cert-dir certs --node 1=db1:7433",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return usageError{errors.New("specify the name of one database")}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			e.Name, e.DryRun = args[0], flags.dryRun
			err := t.firstToSucceed(cmd.Context(), func(ctx context.Context, node *admin.Conn) error { return node.Call(ctx, "exclude_database", e, nil) })
			result := admin.Database{Name: e.Name, State: admin.Excluded}
			if e.Undo {
				result.State = admin.Unreplicated
			}
			switch {
			case err != nil:
				return err
			case e.DryRun:
				return showDryRun(cmd, fmt.Sprintf("mark database %q as %s", result.Name, result.State))
			}
			return show(cmd, result, func(w io.Writer) { _, _ = fmt.Fprintf(w, "database %q is %s\n", result.Name, result.State) })
		},
	}
	t.addFlags(cmd)
	flags.addFlags(cmd)
	cmd.Flags().BoolVar(&e.Undo, "undo", false, "warn of that database again")
	return withExitCodes(cmd, exitNotReachable)
}
