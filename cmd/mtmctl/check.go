package main

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"mtm/admin/overview"
	"mtm/internal/text/terminal"
)

// pluginState is the result of a Nagios plugin, and its exit code.
type pluginState int

const (
	pluginOK pluginState = iota
	pluginWarning
	pluginCritical
	pluginUnknown
)

func (s pluginState) String() string { return []string{"OK", "WARNING", "CRITICAL", "UNKNOWN"}[s] }

// checkResult is the answer of check.
type checkResult struct {
	State    string             `json:"state"`
	Code     pluginState        `json:"code"`
	Summary  string             `json:"summary"`
	Perfdata string             `json:"perfdata,omitempty"`
	Warnings []overview.Warning `json:"warnings"`
}

func newCheck() *cobra.Command {
	var t target
	var timeout time.Duration
	cmd := &cobra.Command{
		Use: "check", Short: "Check the cluster, as a plugin for Nagios or Icinga",
		Long: `check prints one line with the state of the cluster, its gravest warning and performance data, and then one line
for each further warning. The warnings are those of mtmctl status. Each ends with its code in brackets.

Its exit codes are those of a Nagios plugin, not those of the other commands:
  0  OK        every node serves, none is slow, and no commit hangs
  1  WARNING   the cluster serves, but needs attention
  2  CRITICAL  no node accepts writes, nodes may differ, a disk is full, a certificate has under 7 days left,
               or for a minute small commits have hung or a transaction has been in doubt
  3  UNKNOWN   invalid usage, or the certificate files cannot be read`,
		Args: func(cmd *cobra.Command, args []string) error {
			if err := noArgs(cmd, args); err != nil {
				return checkUnknown(cmd, err)
			}
			return nil
		},
		PersistentPreRunE: func(cmd *cobra.Command, args []string) error {
			if err := cmd.Root().PersistentPreRunE(cmd, args); err != nil {
				return checkUnknown(cmd, err)
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			if timeout <= 0 {
				return checkUnknown(cmd, errors.New("--timeout must be positive"))
			}
			s, err := t.survey()
			if err != nil {
				return checkUnknown(cmd, err)
			}
			o := overviewOf(s.statuses(cmd.Context(), timeout))
			if cmd.Context().Err() != nil {
				return checkUnknown(cmd, errors.New("interrupted"))
			}
			return judge(o).end(cmd)
		},
	}
	cmd.SetFlagErrorFunc(checkUnknown)
	t.addFlags(cmd)
	cmd.Flags().DurationVar(&timeout, "timeout", 8*time.Second, "how long to wait for the nodes' answers")
	return cmd
}

// checkUnknown ends a check that could not be made.
func checkUnknown(cmd *cobra.Command, err error) error {
	cmd.SetOut(terminal.Lines(cmd.OutOrStdout())) // a mistake in the arguments comes before the root's hook
	return checkResult{Code: pluginUnknown, Summary: err.Error(), Warnings: []overview.Warning{}}.end(cmd)
}

func judge(o overview.Overview) checkResult {
	serving, nodes := len(o.Serving()), len(o.Generation.Configured)
	if nodes == 0 {
		nodes = len(o.Nodes)
	}
	r := checkResult{Summary: fmt.Sprintf("%d of %d nodes serve", serving, nodes), Warnings: append(o.Warnings, o.Outdated()...)}
	r.Code = map[overview.Severity]pluginState{overview.Warn: pluginWarning, overview.Critical: pluginCritical}[o.Health]
	if r.Code != pluginOK {
		r.Summary += "; " + o.Warnings[0].Line()
	}
	var lag uint64
	doubts := map[string]bool{}
	for _, n := range o.Nodes {
		if n.Lag != nil {
			lag = max(lag, n.Lag.Bytes)
		}
		for _, d := range n.InDoubt {
			doubts[d.GID] = true
		}
	}
	r.Perfdata = fmt.Sprintf("serving=%d;%d:;1:;0;%d generation=%d lag=%dB;;;0 in_doubt=%d;0;;0", serving, nodes, nodes, o.Generation.Num, lag, len(doubts))
	return r
}

// end prints the result, and returns the error that gives its exit code.
func (r checkResult) end(cmd *cobra.Command) error {
	r.State = r.Code.String()
	if err := show(cmd, r, r.text); err != nil {
		return exitStatus(pluginUnknown)
	}
	if r.Code == pluginOK {
		return nil
	}
	return exitStatus(r.Code)
}

func (r checkResult) text(w io.Writer) {
	plain := strings.NewReplacer("|", "/").Replace // a bar would begin the performance data
	line := "MTM " + r.Code.String() + " - " + plain(r.Summary)
	if r.Perfdata != "" {
		line += " | " + r.Perfdata
	}
	printLine(w, line)
	for i, warning := range r.Warnings {
		if i > 0 || r.Code == pluginOK {
			printLine(w, plain(string(warning.Severity)+": "+warning.Line()))
		}
	}
}
