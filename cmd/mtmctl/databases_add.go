package main

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/admin/lifecycle"
)

func newAddDatabase() *cobra.Command {
	var t target
	var flags change
	var all bool
	cmd := &cobra.Command{
		Use: "add NAME | --all", Short: "Replicate a database that exists, or all of them",
		Long: `add copies a database to the other nodes, from the first specified node that has it, and replicates it from then on.
Its sessions are ended, and it takes no new ones until the copy is complete. All other databases stay in use.
Every configured node must be online. If another node has a database of that name, it must be empty, and is replaced.

With --all, add does that for each database that is not excluded, and CREATE DATABASE makes a replicated one from then on.`,
		Example: "  mtmctl databases add reports --cert-dir certs --node 1=db1:7433\n  mtmctl databases add --all --cert-dir certs --node 1=db1:7433",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 1 || all == (len(args) == 1) {
				return usageError{errors.New("specify the name of one database, or --all")}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			nodes, err := t.open()
			if err != nil {
				return err
			}
			defer t.close()
			if all {
				return addAllDatabases(cmd, nodes, flags.dryRun)
			}
			return addDatabase(cmd, nodes, admin.Addition{Name: args[0], DryRun: flags.dryRun})
		},
	}
	t.addFlags(cmd)
	flags.addFlags(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "replicate every database, also those that are created later")
	return withExitCodes(cmd, exitNotReachable)
}

func addAllDatabases(cmd *cobra.Command, nodes []admin.Node, dryRun bool) error {
	plan, err := lifecycle.PlanAll(cmd.Context(), nodes)
	if err != nil {
		return fmt.Errorf("%w\nNothing was changed", err)
	}
	for _, d := range plan {
		warnOfAddition(cmd, d.Warning)
	}
	if dryRun {
		var names []string
		for _, d := range plan {
			names = append(names, d.Name)
		}
		return showDryRun(cmd, fmt.Sprintf("replicate the databases %q, and all new ones", names))
	}
	if err := lifecycle.ReplicateAll(cmd.Context(), nodes[0], plan, reportAddition(cmd)); err != nil {
		return err
	}
	return show(cmd, map[string]bool{"all_databases": true}, func(w io.Writer) { _, _ = fmt.Fprintln(w, "all databases are replicated") })
}

func warnOfAddition(cmd *cobra.Command, warning string) {
	if warning != "" {
		reportProgress(cmd, "warning: "+warning)
	}
}

func reportAddition(cmd *cobra.Command) func(database string) {
	return func(name string) { reportProgress(cmd, fmt.Sprintf("adding database %q", name)) }
}

func addDatabase(cmd *cobra.Command, nodes []admin.Node, a admin.Addition) error {
	for _, n := range nodes {
		var theirs []admin.Database
		if err := ask(cmd.Context(), n, "databases", &theirs); err != nil {
			return fmt.Errorf("%s: %w", n.Peer, err)
		}
		if !slices.ContainsFunc(theirs, func(d admin.Database) bool { return d.Name == a.Name }) {
			continue
		}
		var found admin.Added
		if err := n.Admin.Call(cmd.Context(), "add_database", a, &found); err != nil {
			return err
		}
		warnOfAddition(cmd, found.Warning)
		if a.DryRun {
			return showDryRun(cmd, fmt.Sprintf("end the sessions of database %q, and copy it from %s", a.Name, n.Peer))
		}
		result := admin.Database{Name: a.Name, State: admin.Replicated}
		return show(cmd, result, func(w io.Writer) { _, _ = fmt.Fprintf(w, "database %q is %s\n", result.Name, result.State) })
	}
	return fmt.Errorf("none of the specified nodes has a database %q that can be replicated", a.Name)
}
