package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/admin/overview"
	"mtm/operator/runbook"
)

const reinitHelp = `reinit replaces the database and the journal of node NODE by a fresh copy of another node, while the others
serve clients. It is for a node that has lost a disk, was restored from an older copy, was away for longer
than journal_retention, was dropped, or has a new PostgreSQL server. The node keeps its ID.

The node's PostgreSQL must be running; its database is created if it is missing. Its mtmd must be running
too, or be restarted again and again, as systemd does: reinit waits 30 seconds for it. A majority of the
other nodes must be online. Specify all nodes with --node.

reinit checks the prerequisites, shows its plan and asks. It then rehearses the copy in a scratch database
on the node, as --dry-run does too. Only if that succeeds does it drop the node from the cluster, wait
until no transaction depends on it, destroy its old copy, and add it as add-node does.
If reinit is interrupted, run it again.

reinit refuses while the node holds data that no other node has: rows of local and unlogged
tables, user objects in schema mtm, or writes that bypassed the gateway. Save it with pg_dump, and add
--discard-local-data.

Exit codes:
  0  the node serves again; with --dry-run: the prerequisites are met
  1  failure; run reinit again
  2  invalid usage
  3  a node could not be reached
  4  a prerequisite is not met; nothing was changed
  7  not confirmed; nothing was changed
  8  --timeout has passed; run reinit again`

// reinitResult is what reinit prints.
type reinitResult struct {
	Node   int  `json:"node"`
	Done   bool `json:"done"`
	DryRun bool `json:"dry_run"`
	runbook.ReinitPlan
}

// reinit is the flags of the command.
type reinit struct {
	target  target
	change  change
	options runbook.ReinitOptions
	timeout time.Duration
}

func newReinit() *cobra.Command {
	c := &reinit{target: target{needsEachNode: true}}
	cmd := &cobra.Command{
		Use: "reinit NODE", Short: "Give a node a fresh copy of the database", Long: reinitHelp,
		Example: "  mtmctl reinit 3 --cert-dir certs --node 1=db1:7433 --node 2=db2:7433 --node 3=db3:7433",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return usageError{errors.New("which node? Specify its ID")}
			}
			if _, err := parseNodeID(args[0]); err != nil {
				return err
			}
			if c.timeout <= 0 {
				return usageError{fmt.Errorf("--timeout %v: must be positive", c.timeout)}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			id, _ := strconv.Atoi(args[0])
			return c.run(cmd, id)
		},
	}
	c.target.addFlags(cmd)
	c.change.addDestructiveFlags(cmd)
	f := cmd.Flags()
	f.IntVar(&c.options.Donor, "donor", 0, "ID of the node to copy (default: any online node)")
	f.IntVar(&c.options.Jobs, "jobs", 4, "number of tables, or parts of large tables, to copy in parallel; at most 32")
	f.BoolVar(&c.options.DiscardLocalData, "discard-local-data", false, "also destroy data that no other node has")
	f.BoolVar(&c.options.SkipRehearsal, "skip-rehearsal", false, "save the time of the rehearsal, at the risk of a node without data")
	f.DurationVar(&c.timeout, "timeout", 24*time.Hour, "maximum time to wait")
	return cmd
}

func (c *reinit) run(cmd *cobra.Command, id int) error {
	nodes, err := c.target.open()
	if err != nil {
		return err
	}
	defer c.target.close()
	at := slices.IndexFunc(nodes, func(n admin.Node) bool { return n.ID == id })
	if at < 0 || len(nodes) == 1 {
		return usageError{fmt.Errorf("specify node %d and the other nodes, each with --node id=host:port", id)}
	}
	node := nodes[at]
	c.options.Progress, c.options.Report = addProgress(cmd), func(line string) { reportProgress(cmd, line) }
	ctx, cancel := context.WithTimeoutCause(cmd.Context(), c.timeout, fmt.Errorf("%w after --timeout %v", errTimedOut, c.timeout))
	defer cancel()

	r := reinitResult{Node: id, DryRun: c.change.dryRun}
	r.ReinitPlan, err = runbook.PlanReinit(ctx, node, slices.Delete(nodes, at, at+1), c.options)
	if err == nil && r.DryRun {
		err = r.Rehearse(ctx, node, c.options)
	} else if err == nil {
		err = c.carryOut(ctx, cmd, node, r)
		r.Done = err == nil
	}
	if r.Done {
		_ = node.Admin.RecordEvent(ctx, overview.EventReinit, fmt.Sprintf("node %d has a fresh copy", id)) // the history is best effort
	}
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, errTimedOut) && !errors.Is(err, errDeclined) {
		err = fmt.Errorf("%w: %s", cause, err.Error()) // the cause alone decides the exit code
	}
	if r.Nodes == nil {
		return err
	}
	return errors.Join(err, show(cmd, r, r.text))
}

// carryOut shows the plan on standard error, where the question is, and follows it.
func (c *reinit) carryOut(ctx context.Context, cmd *cobra.Command, node admin.Node, r reinitResult) error {
	r.describe(cmd.ErrOrStderr())
	if r.Drop || r.Discard {
		if err := c.change.confirm(cmd, fmt.Sprintf("Replace the copy of node %d?", node.ID)); err != nil {
			return err
		}
	}
	return runbook.Reinit(ctx, node, r.ReinitPlan, c.options)
}

func (r reinitResult) met() bool {
	return !slices.ContainsFunc(r.Nodes, func(n admin.NodeChecks) bool { return !n.OK() })
}

func (r reinitResult) text(w io.Writer) {
	if r.DryRun || !r.met() {
		r.describe(w)
	}
	if r.DryRun {
		_, _ = fmt.Fprintln(w, "dry run: nothing was changed")
	} else if r.Done {
		_, _ = fmt.Fprintf(w, "node %d has a fresh copy and is online\n", r.Node)
	}
}

// describe prints the checks and, if they are met, the steps.
func (r reinitResult) describe(w io.Writer) {
	initResult{Nodes: r.Nodes}.text(w)
	if !r.met() {
		return
	}
	line := func(wanted bool, format string, args ...any) {
		if wanted {
			_, _ = fmt.Fprintf(w, format+"\n", args...)
		}
	}
	line(r.Problem != "", "mtmd of node %d refuses to start: %s", r.Node, r.Problem)
	line(true, "plan:")
	line(r.Drop, "  drop node %d from the cluster", r.Node)
	line(r.Discard && r.Bytes > 0, "  DESTROY its database %q (%s) and its journal", r.Database, admin.Size(r.Bytes))
	line(r.Discard && r.Bytes == 0, "  DESTROY its journal, and create database %q", r.Database)
	line(r.Discard && len(r.Others) > 0, "    with the other replicated databases: %q", r.Others)
	line(r.Discard && len(r.LocalTables) > 0, "    no other node has the rows of: %s", strings.Join(r.LocalTables, ", "))
	line(r.Copy, "  copy another node")
	line(true, "  let node %d catch up and join", r.Node)
}
