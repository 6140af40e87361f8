package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/proto/mtmpb"
)

const (
	drainPoll       = 50 * time.Millisecond
	drainMaxTimeout = 24 * time.Hour
	drainGrace      = 30 * time.Second // after --timeout, for leaving the generation
)

// drainResult is what drain prints.
type drainResult struct {
	Node           int    `json:"node"`
	Drained        bool   `json:"drained"`
	DryRun         bool   `json:"dry_run"`
	Sessions       int    `json:"sessions"`    // open when the command began
	WasLeader      bool   `json:"was_leader"`  // likewise
	Interrupted    int    `json:"interrupted"` // sessions ended at the timeout
	CommitsAborted bool   `json:"commits_aborted"`
	Warning        string `json:"warning,omitempty"`
}

// drainCommand is one run of drain.
type drainCommand struct {
	target
	change
	timeout     time.Duration
	force, undo bool
	result      drainResult
}

func newDrain() *cobra.Command {
	d := &drainCommand{}
	cmd := &cobra.Command{
		Use: "drain NODE", Short: "Take a node out of service without interrupting transactions",
		Long: `drain prepares the node with ID NODE for a restart or other maintenance. The node refuses new sessions with
SQLSTATE 57P03, so that clients try their next host, and fails its health checks. It ends each session between two
transactions with 57P01, hands over the leader, and leaves the generation at a moment when that aborts no commit.
Transactions that are still open after --timeout are rolled back.

drain refuses if the other nodes could not go on without the node. The node stays drained until its mtmd is
restarted, or until drain --undo, which waits up to --timeout for it to be online. If mtmctl is interrupted, the
drain goes on; repeat the command to follow it.

Exit codes:
  0  the node is drained, also if transactions were rolled back; with --undo, it is online
  1  failure
  2  invalid usage
  3  the node could not be reached
  4  the other nodes could not go on without it; it stays in service
  7  --force was not confirmed
  8  it has not left 30 s after --timeout; with --undo, it is not online yet`,
		Example: "  mtmctl drain 3 --timeout 2min\n  mtmctl drain 3 --undo",
		Args: func(_ *cobra.Command, args []string) (err error) {
			if len(args) != 1 {
				return usageError{errors.New("specify the ID of one node")}
			}
			if d.result.Node, err = parseNodeID(args[0]); err != nil {
				return err
			}
			if d.timeout < 0 || d.timeout > drainMaxTimeout {
				return usageError{fmt.Errorf("--timeout %v: must be 0 to %v", d.timeout, drainMaxTimeout)}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return d.run(cmd) },
	}
	d.target.addFlags(cmd)
	d.addDestructiveFlags(cmd)
	cmd.Flags().DurationVar(&d.timeout, "timeout", time.Minute, "how long open transactions may take; with --undo, how long to wait")
	cmd.Flags().BoolVar(&d.force, "force", false, "drain even if the other nodes then stop serving")
	cmd.Flags().BoolVar(&d.undo, "undo", false, "put a drained node back into service")
	cmd.MarkFlagsMutuallyExclusive("force", "undo")
	return cmd
}

func (d *drainCommand) run(cmd *cobra.Command) error {
	nodes, err := d.open()
	if err != nil {
		return err
	}
	defer d.close()
	ctx, cancel := context.WithTimeout(cmd.Context(), changeWait)
	defer cancel()
	node, err := connOf(ctx, nodes, d.result.Node)
	if err != nil {
		return err
	}
	state, err := node.StartDrain(ctx, &mtmpb.StartDrainRequest{DryRun: true})
	if err != nil {
		return err
	}
	r := &d.result
	r.DryRun, r.Sessions, r.WasLeader = d.dryRun, int(state.GetSessions()), state.GetLeader()
	switch {
	case !d.undo:
		state, err = d.drain(cmd, node, state)
	case !d.dryRun:
		state, err = d.rejoin(cmd, node)
	}
	if err != nil {
		return err
	}
	r.Drained = state.GetStage() == mtmpb.DrainStage_DRAIN_STAGE_DONE
	if !d.undo {
		r.Interrupted, r.CommitsAborted, r.Warning = int(state.GetInterrupted()), state.GetCommitsAborted(), state.GetObstacle()
	}
	return show(cmd, r, d.text)
}

// connOf finds a node among those specified. One that was given without its ID is asked for it.
func connOf(ctx context.Context, nodes []admin.Node, id int) (*admin.Conn, error) {
	for _, n := range nodes {
		says := struct {
			ID int `json:"node_id"`
		}{n.ID}
		if n.ID == 0 {
			_ = n.Admin.Call(ctx, "status", nil, &says) // another one may be the node
		}
		if says.ID == id {
			return n.Admin, nil
		}
	}
	return nil, usageError{fmt.Errorf("node %d is not among the specified nodes: add --node %d=host:port", id, id)}
}

// drain is given the node's answer to a dry run.
func (d *drainCommand) drain(cmd *cobra.Command, node *admin.Conn, state *mtmpb.DrainState) (*mtmpb.DrainState, error) {
	id := d.result.Node
	inService := func(s *mtmpb.DrainState) bool { return s.GetStage() == mtmpb.DrainStage_DRAIN_STAGE_NONE }
	if obstacle := state.GetObstacle(); obstacle != "" && inService(state) {
		if !d.force {
			return nil, drainRefusal{id, obstacle}
		}
		if !d.dryRun {
			if err := d.confirm(cmd, fmt.Sprintf("The cluster stops committing without node %d: %s. Drain it?", id, obstacle)); err != nil {
				return nil, err
			}
		}
	}
	if d.dryRun {
		return state, nil
	}
	ctx, cancel := context.WithTimeoutCause(cmd.Context(), d.timeout+drainGrace,
		fmt.Errorf("%w: node %d has not left its generation: see mtmctl status; mtmctl drain %d --undo puts it back", errTimedOut, id, id))
	defer cancel()
	if _, err := node.StartDrain(ctx, &mtmpb.StartDrainRequest{TimeoutMs: uint32(d.timeout.Milliseconds()), Force: d.force}); err != nil {
		return nil, err
	}
	state, err := followDrain(ctx, cmd, node, func(s *mtmpb.DrainState) string {
		switch s.GetStage() {
		case mtmpb.DrainStage_DRAIN_STAGE_SESSIONS:
			return fmt.Sprintf("node %d: waiting for %d sessions", id, s.GetSessions())
		case mtmpb.DrainStage_DRAIN_STAGE_LEAVING:
			return fmt.Sprintf("node %d: leaving the generation", id)
		}
		return ""
	})
	switch {
	case err != nil || !inService(state):
		return state, err
	case state.GetObstacle() != "":
		return nil, drainRefusal{id, state.GetObstacle()}
	}
	return nil, fmt.Errorf("node %d is not drained: the drain was undone, or its mtmd was restarted", id)
}

func (d *drainCommand) rejoin(cmd *cobra.Command, node *admin.Conn) (*mtmpb.DrainState, error) {
	id := d.result.Node
	ctx, cancel := context.WithTimeout(cmd.Context(), changeWait)
	defer cancel()
	if state, err := node.UndoDrain(ctx); err != nil || state.GetOnline() {
		return state, err
	}
	ctx, cancel = context.WithTimeoutCause(cmd.Context(), d.timeout,
		fmt.Errorf("%w: node %d is no longer drained, but not online yet: see mtmctl status", errTimedOut, id))
	defer cancel()
	return followDrain(ctx, cmd, node, func(s *mtmpb.DrainState) string {
		if s.GetOnline() {
			return ""
		}
		return fmt.Sprintf("node %d: catching up", id)
	})
}

// followDrain shows what waitsFor says of the node's state, once a second at most, until that is nothing.
func followDrain(ctx context.Context, cmd *cobra.Command, node *admin.Conn, waitsFor func(*mtmpb.DrainState) string) (*mtmpb.DrainState, error) {
	tick := time.NewTicker(drainPoll)
	defer tick.Stop()
	shown, shownAt := "", time.Time{}
	for {
		state, err := node.DrainState(ctx)
		if deadline, _ := ctx.Deadline(); err != nil && (ctx.Err() != nil || !time.Now().Before(deadline)) {
			<-ctx.Done()
			return nil, context.Cause(ctx)
		}
		if err != nil {
			return nil, err
		}
		line := waitsFor(state)
		if line == "" {
			return state, nil
		}
		if line != shown && time.Since(shownAt) >= time.Second {
			shown, shownAt = line, time.Now()
			reportProgress(cmd, line)
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

// drainRefusal says why a node stays in service.
type drainRefusal struct {
	node     int
	obstacle string
}

func (e drainRefusal) Error() string {
	return fmt.Sprintf("node %d stays in service: %s. To stop the cluster's commits anyway, use --force", e.node, e.obstacle)
}

func (drainRefusal) Unwrap() error { return admin.ErrPrecheck }

func (d *drainCommand) text(w io.Writer) {
	r := d.result
	if r.Warning != "" {
		_, _ = fmt.Fprintf(w, "warning: the cluster commits nothing without node %d: %s\n", r.Node, r.Warning)
	}
	switch {
	case r.DryRun && d.undo:
		_, _ = fmt.Fprintf(w, "dry run: would put node %d back into service\n", r.Node)
	case r.DryRun && r.WasLeader:
		_, _ = fmt.Fprintf(w, "dry run: would drain node %d, which has %d sessions and is the leader\n", r.Node, r.Sessions)
	case r.DryRun:
		_, _ = fmt.Fprintf(w, "dry run: would drain node %d, which has %d sessions\n", r.Node, r.Sessions)
	case d.undo:
		_, _ = fmt.Fprintf(w, "node %d is online\n", r.Node)
	default:
		if r.Interrupted > 0 {
			_, _ = fmt.Fprintf(w, "warning: %d sessions were ended at the timeout, and their transactions rolled back\n", r.Interrupted)
		}
		if r.CommitsAborted {
			_, _ = fmt.Fprintln(w, "warning: commits in progress on other nodes did not finish in time, and may have failed with 40001")
		}
		_, _ = fmt.Fprintf(w, "node %d is drained; restart its mtmd, or run: mtmctl drain %d --undo\n", r.Node, r.Node)
	}
}
