package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/admin/lifecycle"
	"mtm/sql/schema"
)

// initResult is what init-cluster prints.
type initResult struct {
	Cluster string             `json:"cluster"`
	Done    bool               `json:"done"`
	DryRun  bool               `json:"dry_run"`
	Nodes   []admin.NodeChecks `json:"nodes"`
}

const allDatabasesUsage = "replicate every database, also those that are created later; with =false, only the main database"

func newInitCluster() *cobra.Command {
	t := target{needsEachNode: true}
	var r initResult
	var allDatabases bool
	var route schema.Route
	cmd := &cobra.Command{
		Use: "init-cluster", Short: "Create a cluster from running nodes", Args: noArgs,
		Long: `init-cluster creates a cluster from nodes whose mtmd is running and does not belong to a cluster yet. All
prerequisites are checked on every node first; if one is not met, nothing is changed. If a node fails to join,
all nodes are rolled back. If init-cluster was killed, run the same command again.

The databases must be empty, unless only one node is specified. That node may contain data: it becomes a
one-node cluster, and add-node adds the others while it serves clients.

Every database is replicated, unless you pass --all-databases=false. Direct connections to a replicated database
are ended. On a server that mtmctl setup has prepared, PostgreSQL's own port is closed to ordinary roles.`,
		Example: "  mtmctl init-cluster --cluster shop --cert-dir certs --node 1=db1:7433 --node 2=db2:7433 --node 3=db3:7433",
		RunE: func(cmd *cobra.Command, _ []string) error {
			nodes, err := t.open()
			if err != nil {
				return err
			}
			defer t.close()
			precheck := lifecycle.Precheck
			if allDatabases {
				precheck = lifecycle.PrecheckAll
			}
			var checks error
			if r.Nodes, checks = precheck(cmd.Context(), r.Cluster, nodes); checks == nil && !r.DryRun {
				reportProgress(cmd, fmt.Sprintf("creating the cluster on %d nodes", len(nodes)))
				err = lifecycle.InitRouted(cmd.Context(), r.Cluster, nodes, route)
				if r.Done = err == nil; r.Done && allDatabases {
					err = lifecycle.CompleteInit(cmd.Context(), nodes, reportAddition(cmd))
				}
			}
			if e := show(cmd, r, r.text); e != nil {
				return e
			}
			if checks != nil {
				return checks
			}
			return err
		},
	}
	t.addFlags(cmd)
	cmd.Flags().StringVar(&r.Cluster, "cluster", "mtm", "name of the cluster, as in the nodes' configuration")
	cmd.Flags().BoolVar(&r.DryRun, "dry-run", false, "only check the prerequisites; --output json lists every check")
	cmd.Flags().BoolVar(&allDatabases, "all-databases", true, allDatabasesUsage)
	cmd.Flags().Var(&route, "route", routeUsage)
	return withExitCodes(cmd, exitNotReachable, exitPrecheck)
}

// text prints what is not as it should be, and how to mend it. JSON has all that was checked.
func (r initResult) text(w io.Writer) {
	for _, n := range r.Nodes {
		if n.NodeID == 0 {
			fmt.Fprintln(w, n.Peer)
		} else {
			fmt.Fprintf(w, "node %d (%s)\n", n.NodeID, n.Peer)
		}
		if n.Err != "" {
			fmt.Fprintf(w, "  FAIL  %s\n", n.Err)
		}
		good := 0
		for _, c := range n.Checks {
			mark := "warn"
			if c.OK {
				good++
				continue
			} else if c.Fatal() {
				mark = "FAIL"
			}
			fmt.Fprintf(w, "  %s  %s: %s\n", mark, c.Name, c.Detail)
			if c.Fix != "" {
				fmt.Fprintf(w, "        fix: %s\n", c.Fix)
			}
		}
		if good > 0 {
			fmt.Fprintf(w, "  ok    %d prerequisites\n", good)
		}
	}
	if r.Done {
		fmt.Fprintf(w, "cluster %q has %d nodes\n", r.Cluster, r.count())
	} else if r.DryRun {
		fmt.Fprintln(w, "dry run: nothing was changed")
	}
}

// count is how many nodes there are: what is compared between them is told as one more, without a number.
func (r initResult) count() (n int) {
	for _, one := range r.Nodes {
		if one.NodeID != 0 {
			n++
		}
	}
	return n
}
