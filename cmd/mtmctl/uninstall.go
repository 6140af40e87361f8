package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/operator/uninstall"
	"mtm/sql/schema"
	"mtm/testcluster/devcluster"
)

const removalExitCodes = `Exit codes: 0 done, or nothing to do; 1 failure: run the command again; 2 invalid usage; 3 a server could not be
reached; 4 a prerequisite is not met; 7 not confirmed. After 2, 4 and 7 nothing was changed.`

// removalCommand is what uninstall and finish-restore have in common.
type removalCommand struct {
	change
	target
	urls     []string
	only     int // the one node of a dev cluster; 0: all
	opts     uninstall.Options
	partial  bool // finish-restore accepts a server that may lack acknowledged commits
	question string
	next     string // what the operator does afterwards
}

// removalResult is what they print.
type removalResult struct {
	*uninstall.Plan
	Done   bool `json:"done"`
	DryRun bool `json:"dry_run"`
}

func newUninstall() *cobra.Command {
	c := removalCommand{
		question: "Remove mtm from these servers for good? They keep their rows, and stop replicating.",
		next:     "mtm is removed. Clients now connect to PostgreSQL's own port.",
	}
	cmd := &cobra.Command{
		Use: "uninstall", Short: "Turn nodes into plain PostgreSQL servers again", Args: noArgs,
		Long: `uninstall removes all that mtm has put into PostgreSQL: its schema, publication, triggers, slot, origins and prepared
transactions, the read-only default, the steps of sequences and its replica identities. Rows stay. Each sequence
continues beyond the values that any of the servers has given, and beyond those in the columns that it fills.

Select the servers in one of two ways:
  --node and --cert-dir   through mtmd: all nodes of a cluster, or one that was dropped. Commits in progress finish,
                          so all servers keep the same rows. Each mtmd discards its journal, and waits for init-cluster.
  --url                   directly, while mtmd is stopped. Commits that are still prepared are rolled back.
                          Empty mtmd's data_dir before you start it again.

` + removalExitCodes,
		Example: "  mtmctl uninstall --dry-run\n  mtmctl uninstall --node 3=db3:7433\n  mtmctl uninstall --url 'host=/var/run/postgresql dbname=shop'",
		RunE:    func(cmd *cobra.Command, _ []string) error { return c.run(cmd) },
	}
	c.addRemovalFlags(cmd)
	return cmd
}

func newFinishRestore() *cobra.Command {
	c := removalCommand{
		opts:     uninstall.Options{KeepModes: true},
		question: "Take this server out of its old cluster for good?",
		next:     "The restore is finished. Start mtmd with an empty data_dir, run mtmctl init-cluster with only this node, and add the others.",
	}
	cmd := &cobra.Command{
		Use: "finish-restore", Short: "Prepare a server that was restored from a backup for a new cluster", Args: noArgs,
		Long: `finish-restore is for one PostgreSQL that was restored from a node's physical backup, and has been promoted.

A commit that was in progress at the recovery target comes back as a prepared transaction. This server had not committed it at that
point, and it may be the very change that the restore undoes, so it is rolled back. A transaction that an application
prepared itself ends as the application had ordered by then; if it had not, name it in --commit or --rollback.

A node that is not online lacks the other nodes' commits. The command therefore refuses a recovery target, or an end of the archive,
at which this server's node was not online, and names the times before it that are whole. Restore again to one of those, or from
the archive of another node.

The server then leaves its old cluster, as by uninstall. The next init-cluster on it restores the sequences' modes,
the local tables and the cluster's settings.

Name the server with --url, or with --node if its mtmd runs with an empty data_dir.

` + removalExitCodes,
		Example: "  mtmctl finish-restore --url 'host=/var/run/postgresql dbname=shop' --dry-run",
		RunE:    func(cmd *cobra.Command, _ []string) error { return c.run(cmd) },
	}
	c.addRemovalFlags(cmd)
	cmd.Flags().BoolVar(&c.partial, "accept-missing-commits", false, "go on although the server may lack commits that were acknowledged before its recovery target")
	return cmd
}

func (c *removalCommand) addRemovalFlags(cmd *cobra.Command) {
	c.addDestructiveFlags(cmd)
	c.target.addFlags(cmd)
	f := cmd.Flags()
	f.StringArrayVar(&c.urls, "url", nil, "superuser's connection string of a PostgreSQL whose mtmd is stopped; repeatable; replaces --node")
	f.IntVar(&c.only, "only", 0, "with --dev: only the node with this ID")
	f.StringArrayVar(&c.opts.Decisions.Commit, "commit", nil, "commit the transaction that an application prepared under this name; repeatable")
	f.StringArrayVar(&c.opts.Decisions.Rollback, "rollback", nil, "roll back the transaction that an application prepared under this name; repeatable")
	cmd.MarkFlagsMutuallyExclusive("url", "node", "dev")
}

func (c *removalCommand) run(cmd *cobra.Command) error {
	defer c.close()
	plan, err := c.plan(cmd)
	if err != nil {
		return err
	}
	r := removalResult{Plan: plan, DryRun: c.dryRun}
	described := cmd.OutOrStdout()
	if outputOf(cmd) == "json" {
		described = cmd.ErrOrStderr() // the question needs it
	}
	describeRemoval(described, plan)
	warned := len(plan.Warnings)
	switch {
	case len(plan.Problems) > 0:
		err = admin.ErrPrecheck
	case c.dryRun:
	case !plan.Empty():
		if err = c.confirm(cmd, c.question); err == nil {
			err = plan.Run(cmd.Context())
		}
	}
	r.Done = err == nil && !c.dryRun
	return errors.Join(err, show(cmd, r, func(w io.Writer) {
		printRemovalLines(w, "warning", plan.Warnings[warned:])
		switch {
		case c.dryRun:
			_, _ = fmt.Fprintln(w, "dry run: nothing was changed")
		case r.Done && !plan.Empty():
			_, _ = fmt.Fprintln(w, c.next)
		}
	}))
}

func (c *removalCommand) plan(cmd *cobra.Command) (*uninstall.Plan, error) {
	d := c.opts.Decisions
	if i := slices.IndexFunc(d.Commit, func(name string) bool { return slices.Contains(d.Rollback, name) }); i >= 0 {
		return nil, usageError{fmt.Errorf("%q is named in both --commit and --rollback", d.Commit[i])}
	}
	if c.only != 0 && c.dev == "" {
		return nil, usageError{errors.New("--only needs --dev; without it, name the server in --node or --url")}
	}
	servers, err := c.servers(cmd.Context())
	if err != nil {
		return nil, err
	}
	restore := c.opts.KeepModes
	if restore && len(servers) != 1 {
		return nil, usageError{errors.New("name the one server that was restored: with --url, with --node, or with --dev and --only")}
	}
	c.opts.Whole = restore && !c.partial
	c.opts.Progress = func(line string) { reportProgress(cmd, line) }
	plan, err := uninstall.NewPlan(cmd.Context(), servers, c.opts)
	if err == nil && restore && plan.Servers[0].Membership != admin.MemberNone {
		plan.Problems = []string{servers[0].Name + ": its mtmd belongs to a cluster. If PostgreSQL was restored, stop mtmd, and use --url."}
	}
	return plan, err
}

func (c *removalCommand) servers(ctx context.Context) (servers []uninstall.Server, err error) {
	for i, url := range c.urls {
		s, err := uninstall.AtURL(url)
		if err != nil {
			return nil, usageError{fmt.Errorf("--url number %d: %w", i+1, err)}
		}
		servers = append(servers, s)
	}
	if len(servers) > 0 {
		return servers, nil
	}
	nodes, err := c.open()
	if err != nil {
		return nil, err
	}
	for _, n := range nodes {
		servers = append(servers, uninstall.Server{Name: n.Peer, Uninstaller: n.Admin.Uninstaller()})
	}
	if c.dev == "" {
		return servers, nil
	}
	return c.devServers(ctx, servers)
}

// devServers picks from a dev cluster's nodes, and goes directly to those whose mtmd does not run.
func (c *removalCommand) devServers(ctx context.Context, all []uninstall.Server) (servers []uninstall.Server, err error) {
	dev, err := devcluster.Open(c.dev)
	if err != nil {
		return nil, err
	}
	for i, n := range dev.Info(ctx).Nodes {
		if c.only != 0 && n.ID != c.only {
			continue
		}
		if n.MtmdPid == 0 {
			if all[i], err = uninstall.AtURL(n.PgURL); err != nil {
				return nil, err
			}
		}
		servers = append(servers, all[i])
	}
	if len(servers) == 0 {
		return nil, usageError{fmt.Errorf("--only %d: the dev cluster has no such node", c.only)}
	}
	return servers, nil
}

func describeRemoval(w io.Writer, plan *uninstall.Plan) {
	for _, s := range plan.Servers {
		_, _ = fmt.Fprintf(w, "%s, database %q: ", s.Name, s.Database)
		switch {
		case s.Installed:
			_, _ = fmt.Fprintf(w, "node %d of cluster %q\n", s.NodeID, s.Cluster)
			_, _ = fmt.Fprintf(w, "  remove     schema mtm with its triggers and publication, the read-only default; slots: %d, origins: %d\n", s.Slots, s.Origins)
			_, _ = fmt.Fprintf(w, "  restore    sequences: %d, replica identities: %d\n", s.Sequences, s.Identities)
			for _, name := range s.Others {
				_, _ = fmt.Fprintf(w, "  includes   database %q\n", name)
			}
		case s.Slots+s.Origins > 0:
			printLine(w, "no schema mtm")
			_, _ = fmt.Fprintf(w, "  remove     slots: %d, origins: %d\n", s.Slots, s.Origins)
		default:
			_, _ = fmt.Fprintln(w, "mtm is not installed")
		}
		for _, t := range s.Prepared {
			_, _ = fmt.Fprintln(w, describePrepared(t))
		}
	}
	printRemovalLines(w, "warning", plan.Warnings)
	printRemovalLines(w, "FAIL", plan.Problems)
}

func describePrepared(t schema.PreparedTransaction) string {
	verb, name := string(t.Ending), t.GID
	if t.Ending == schema.EndRollback {
		verb = "roll back"
	}
	if t.Name != "" {
		name = fmt.Sprintf("%q", t.Name)
	}
	line := fmt.Sprintf("  %-9s  %s, prepared %s", verb, name, t.Prepared.UTC().Format(time.RFC3339))
	if t.Database != "" {
		line += fmt.Sprintf(" in database %q", t.Database)
	}
	if len(t.Tables) > 0 {
		line += ", which changes " + strings.Join(t.Tables, ", ")
	}
	return line
}

func printRemovalLines(w io.Writer, mark string, lines []string) {
	for _, line := range lines {
		_, _ = fmt.Fprintf(w, "%s: %s\n", mark, line)
	}
}
