package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/internal/mtm"
	"mtm/operator/runbook"
)

type forceQuorum struct {
	target
	change
	keep    []int
	timeout time.Duration
}

func newForceQuorum() *cobra.Command {
	f := forceQuorum{target: target{needsEachNode: true}}
	cmd := &cobra.Command{
		Use: "force-quorum --keep NODE[,NODE]", Short: "Let the survivors of a lost majority serve again", Args: noArgs,
		Long: `force-quorum makes the kept nodes the whole cluster, and drops all others. Use it when a majority is lost for good,
or when the node that held the referee's grant is. It first shows what may be lost and what becomes of each
transaction in doubt, and asks.

Fence the lost nodes first: make sure that their mtmd cannot start. One that returns and reaches a kept node
serves nobody from then on. But lost nodes that reach only each other cannot know, and may form a second cluster.

It refuses while a majority is reachable, while a node outside --keep is alive, and unless all kept nodes and
their PostgreSQL run. Once begun it cannot be undone. If it is interrupted, run it again.

Exit codes:
  0  the kept nodes serve, or --dry-run found no obstacle
  1  failure; run it again
  2  invalid usage
  3  a kept node could not be reached
  4  refused; nothing was changed
  7  not confirmed; nothing was changed
  8  the time given by --timeout has passed; run it again to go on waiting`,
		Example: "  mtmctl force-quorum --keep 1 --dry-run\n  mtmctl force-quorum --keep 1,2",
		RunE:    func(cmd *cobra.Command, _ []string) error { return f.run(cmd) },
	}
	f.target.addFlags(cmd)
	f.addDestructiveFlags(cmd)
	cmd.Flags().IntSliceVar(&f.keep, "keep", nil, "IDs of the nodes that go on, separated by commas")
	cmd.Flags().DurationVar(&f.timeout, "timeout", time.Hour, "maximum time to wait until the kept nodes serve")
	return cmd
}

func (f *forceQuorum) run(cmd *cobra.Command) error {
	q, err := f.connect(cmd)
	defer f.close()
	if err != nil {
		return err
	}
	plan, err := q.Plan(cmd.Context())
	if err != nil {
		return err
	}
	report := newQuorumReport(plan)
	if f.dryRun {
		report.DryRun = true
		return show(cmd, report, report.writePlan)
	}
	if outputOf(cmd) != "json" {
		report.writePlan(cmd.OutOrStdout())
	} else if !f.yes {
		report.writePlan(cmd.ErrOrStderr())
	}
	if !plan.Done && !f.yes {
		if err := f.confirm(cmd, fmt.Sprintf("Are nodes %v fenced, and to be dropped for good?", plan.Last.Configured.Minus(q.Keep))); err != nil {
			return err
		}
		if plan, err = q.Plan(cmd.Context()); err != nil { // the answer may have taken long
			return err
		}
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), f.timeout)
	defer cancel()
	if plan, err = q.Run(ctx, plan); err != nil {
		if deadline, _ := ctx.Deadline(); !time.Now().Before(deadline) {
			return fmt.Errorf("%w after %v: nodes %v do not serve yet; run force-quorum again", errTimedOut, f.timeout, q.Keep)
		}
		return err
	}
	final := newQuorumReport(plan)
	final.Serving = true
	return show(cmd, final, func(w io.Writer) { final.writeResult(w, report) })
}

// connect checks the flags, and prepares to call the nodes. The caller calls close.
func (f *forceQuorum) connect(cmd *cobra.Command) (runbook.ForcedQuorum, error) {
	q := runbook.ForcedQuorum{Nodes: map[mtm.NodeID]admin.Quorum{}, Progress: func(line string) { reportProgress(cmd, line) }}
	for _, id := range f.keep {
		if !mtm.NodeID(id).Valid() {
			return q, usageError{fmt.Errorf("--keep %d: a node's ID is 1 to %d", id, mtm.MaxNodes)}
		}
		q.Keep = q.Keep.With(mtm.NodeID(id))
	}
	switch {
	case q.Keep == 0:
		return q, usageError{errors.New("which nodes go on? Specify them with --keep")}
	case f.timeout <= 0:
		return q, usageError{fmt.Errorf("--timeout %v: must be above 0", f.timeout)}
	}
	nodes, err := f.open()
	if err != nil {
		return q, err
	}
	for i, n := range nodes {
		q.Nodes[mtm.NodeID(n.ID)] = f.connections[i]
	}
	for _, id := range q.Keep.IDs() {
		if q.Nodes[id] == nil {
			return q, usageError{fmt.Errorf("--keep %d: its address is unknown; specify --node %[1]d=host:port, or add it to $MTM_NODES", id)}
		}
	}
	return q, nil
}
