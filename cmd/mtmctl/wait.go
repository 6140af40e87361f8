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
	"mtm/internal/mtm"
)

const (
	waitPoll  = 250 * time.Millisecond
	waitRound = 3 * time.Second // for the answers of one poll
)

// awaitedState is what wait waits for.
type awaitedState string

const (
	stateOnline   awaitedState = "online"
	stateExcluded awaitedState = "excluded"
	stateWritable awaitedState = "writable"
	stateHealthy  awaitedState = "healthy"
)

var awaitedStates = []string{string(stateOnline), string(stateExcluded), string(stateWritable), string(stateHealthy)}

// awaited is a state of the cluster, or of some of its nodes.
type awaited struct {
	State awaitedState `json:"state"`
	Nodes []int        `json:"nodes,omitempty"`
}

// waitResult is how a wait has ended.
type waitResult struct {
	awaited
	Reached bool    `json:"reached"`
	Seconds float64 `json:"seconds"`
	Pending string  `json:"pending,omitempty"` // what was still missing
}

func newWait() *cobra.Command {
	var t target
	var timeout time.Duration
	cmd := &cobra.Command{
		Use: "wait STATE [NODE...]", Short: "Wait until the cluster or a node is in a state", ValidArgs: awaitedStates,
		Args: cobra.ArbitraryArgs,
		Long: `wait returns as soon as the state holds. Meanwhile it prints what is missing to standard error, and keeps trying
nodes that do not respond.

  online [NODE...]  these nodes, or all configured ones, serve clients in the same generation
  excluded NODE...  the cluster accepts writes in a generation without these nodes
  writable          at least one node accepts writes
  healthy           mtmctl check would say OK

Exit codes: 0 the state holds, 8 the time given by --timeout has passed, 2 invalid usage.`,
		Example: "  mtmctl wait online\n  mtmctl wait online 3 --timeout 30min",
		RunE: func(cmd *cobra.Command, args []string) error {
			want, err := parseAwaited(args)
			if err == nil && timeout < 0 {
				err = errors.New("--timeout must not be negative")
			}
			if err != nil {
				return usageError{err}
			}
			s, err := t.survey()
			if err != nil {
				return err
			}
			result := s.wait(cmd.Context(), want, timeout, func(pending string) { reportProgress(cmd, "waiting: "+pending) })
			switch err := show(cmd, result, result.text); {
			case err != nil || result.Reached:
				return err
			case cmd.Context().Err() != nil:
				return errors.New("interrupted")
			}
			return fmt.Errorf("%w after %v: %s", errTimedOut, timeout, result.Pending)
		},
	}
	t.addFlags(cmd)
	cmd.Flags().DurationVar(&timeout, "timeout", 5*time.Minute, "how long to wait; 0: without limit")
	return cmd
}

func parseAwaited(args []string) (a awaited, err error) {
	if len(args) == 0 || !slices.Contains(awaitedStates, args[0]) {
		return a, fmt.Errorf("which state? Specify one of %s", strings.Join(awaitedStates, ", "))
	}
	a.State = awaitedState(args[0])
	for _, word := range admin.SplitNodes(strings.Join(args[1:], " ")) {
		id, err := strconv.Atoi(word)
		if err != nil || id < 1 || id > mtm.MaxNodes {
			return a, fmt.Errorf("node %q: the node ID must be 1 to %d", word, mtm.MaxNodes)
		}
		a.Nodes = append(a.Nodes, id)
	}
	switch {
	case a.State == stateExcluded && len(a.Nodes) == 0:
		return a, errors.New("excluded needs the number of a node")
	case (a.State == stateWritable || a.State == stateHealthy) && len(a.Nodes) > 0:
		return a, fmt.Errorf("%s is a state of the whole cluster, and takes no node", a.State)
	}
	return a, nil
}

// wait polls until the state holds, the timeout has passed, or ctx ends.
func (s survey) wait(ctx context.Context, want awaited, timeout time.Duration, progress func(string)) waitResult {
	began := time.Now()
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	result := waitResult{awaited: want}
	deadline, limited := ctx.Deadline()
	for said := ""; ctx.Err() == nil; {
		o := overviewOf(s.statuses(ctx, waitRound))
		pending := want.pending(o)
		cut := ctx.Err() != nil || limited && !time.Now().Before(deadline) // such a poll may blame nodes that are well
		if result.Reached = pending == ""; result.Reached || !cut || result.Pending == "" {
			result.Pending = pending
		}
		if result.Reached || cut {
			break
		}
		if brief, _, _ := strings.Cut(pending, "; "); brief != said { // the cause has numbers that change
			said = brief
			progress(pending)
		}
		select {
		case <-ctx.Done():
		case <-time.After(waitPoll):
		}
	}
	result.Seconds = time.Since(began).Seconds()
	return result
}

// pending says why the state does not hold: what is missing, and after "; " its cause. It is empty if the state holds.
func (a awaited) pending(o overview.Overview) string {
	switch {
	case len(o.Serving()) == 0:
		return "the cluster does not serve; " + o.Warnings[0].String()
	case a.State == stateHealthy && o.Health != overview.OK:
		return "the cluster's health is " + string(o.Health) + "; " + o.Warnings[0].String()
	case a.State == stateExcluded:
		for _, id := range a.Nodes {
			if slices.Contains(o.Generation.Members, id) {
				return fmt.Sprintf("node %d is a member of generation %d", id, o.Generation.Num)
			}
		}
	case a.State == stateOnline:
		nodes := a.Nodes
		if len(nodes) == 0 {
			nodes = o.Generation.Configured
		}
		for _, id := range nodes {
			if why := whyNotOnline(o, id); why != "" {
				return why
			}
		}
	}
	return ""
}

func whyNotOnline(o overview.Overview, id int) string {
	n, known := o.Node(id)
	switch {
	case !known:
		return fmt.Sprintf("node %d is not one of the cluster's nodes (%s)", id, ids(o.Generation.Configured))
	case n.Serving && n.Answered() && n.Generation.Num != o.Generation.Num:
		return fmt.Sprintf("node %d is not in generation %d yet", id, o.Generation.Num)
	case n.Serving:
		return ""
	}
	why := fmt.Sprintf("node %d has status %s", id, n.Status)
	if at := slices.IndexFunc(o.Warnings, func(w overview.Warning) bool { return w.Node == id }); at >= 0 {
		why += "; " + o.Warnings[at].Message
	}
	return why
}

func (r waitResult) text(w io.Writer) {
	if !r.Reached {
		return
	}
	subject := "cluster"
	if len(r.Nodes) > 0 {
		subject = overview.NodeList(r.Nodes)
	}
	printLine(w, fmt.Sprintf("%s: %s after %.1f s", subject, r.State, r.Seconds))
}
