package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/admin/variables"
	"mtm/admin/verify"
	"mtm/internal/text/terminal"
	"mtm/internal/text/units"
	"mtm/operator/advise"
)

// The exit codes; they are part of the interface.
const (
	exitOK           = 0
	exitFailure      = 1
	exitUsage        = 2
	exitNotReachable = 3
	exitPrecheck     = 4
	exitDiffer       = 5
	exitUndecided    = 6
	exitDeclined     = 7
	exitTimedOut     = 8
)

// version is set by the linker (Makefile).
var version = "devel"

// usageError is a mistake in the command line.
type usageError struct{ error }

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), endings()...)
	code := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// endings are the signals that end a command in an orderly way. Whoever began it with nohup wants it to outlive its terminal.
func endings() []os.Signal {
	all := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) {
		all = append(all, syscall.SIGHUP)
	}
	return all
}

// run runs one command line and gives its exit code.
func run(ctx context.Context, args []string, out, errOut io.Writer) int {
	variables.Warn(slog.New(slog.NewTextHandler(terminal.Lines(errOut), nil)), os.Environ())
	root := newRoot()
	root.SetArgs(args)
	root.SetOut(out)
	root.SetErr(errOut)
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		return exitOK
	}
	if status, ok := errors.AsType[exitStatus](err); ok {
		return int(status)
	}
	terminal.PrintError(errOut, "mtmctl", err)
	code := exitCode(err)
	if code == exitUsage {
		fmt.Fprintf(errOut, "See \"%s --help\".\n", cmd.CommandPath())
	}
	return code
}

func exitCode(err error) int {
	var usage usageError
	switch {
	case errors.As(err, &usage), isCobraUsage(err):
		return exitUsage
	case errors.Is(err, admin.ErrNotReachable), errors.Is(err, verify.ErrConnect), errors.Is(err, advise.ErrConnect):
		return exitNotReachable
	case errors.Is(err, errDiffer):
		return exitDiffer
	case errors.Is(err, errUndecided):
		return exitUndecided
	case errors.Is(err, admin.ErrPrecheck):
		return exitPrecheck
	case errors.Is(err, errDeclined):
		return exitDeclined
	case errors.Is(err, errTimedOut):
		return exitTimedOut
	}
	return exitFailure
}

// isCobraUsage knows the mistakes that cobra finds itself, which it gives no type.
func isCobraUsage(err error) bool {
	for _, prefix := range []string{"unknown command", "required flag(s)", "if any flags in the group", "at least one of the flags"} {
		if strings.HasPrefix(err.Error(), prefix) {
			return true
		}
	}
	return false
}

func newRoot() *cobra.Command {
	root := &cobra.Command{
		Use:   "mtmctl",
		Short: "Operate mtm, synchronous multimaster for PostgreSQL",
		Long: `mtmctl creates and operates mtm clusters, issues their certificates, and runs local clusters for
development and testing (devcluster).

Exit codes:
  0  success
  1  failure
  2  invalid usage
  3  a node could not be reached
  4  a prerequisite is not met; nothing was changed
  5  verify, repair: the nodes differ
  6  verify, repair: undecided, because data kept changing
  7  not confirmed; nothing was changed
  8  the time given by --timeout has passed`,
		SilenceErrors: true, SilenceUsage: true,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			// All that a command prints passes through these, so it must write one line at a time. Help and completion use the root's writers.
			cmd.SetOut(terminal.Lines(cmd.OutOrStdout()))
			cmd.SetErr(terminal.Lines(cmd.ErrOrStderr()))
			if o := outputOf(cmd); o != "text" && o != "json" {
				return usageError{fmt.Errorf("--output %q: must be text or json", o)}
			}
			return nil
		},
	}
	root.PersistentFlags().String("output", "text", "output format: text or json")
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return usageError{err} })
	root.SetHelpCommand(&cobra.Command{
		Use: "help [command]", Short: "Help about any command",
		RunE: func(_ *cobra.Command, args []string) error {
			cmd, rest, err := root.Find(args)
			if err != nil || len(rest) > 0 {
				return usageError{fmt.Errorf("unknown command %q", strings.Join(args, " "))}
			}
			return cmd.Help()
		},
	})
	root.AddCommand(commands()...)
	units.ExtendCommand(root)
	return root
}

func commands() []*cobra.Command {
	return []*cobra.Command{
		// Installation
		newAdvise(),
		newCert(),
		newSetup(),
		newSkipXIDs(),
		newInitCluster(),
		newUninstall(),
		newContainer(),
		newContainerReady(), newContainerBackup(),

		// State
		newStatus(),
		newCrosscheck(),
		newEvents(),
		newCheck(),
		newWait(),
		newNodes(),
		newOutcome(),

		// Members
		newAddNode(),
		newDropNode(),
		newMoveNode(),

		// Planned work
		newDrain(),
		newPause(),
		newResume(),
		newSwitchover(),
		newClusterLocks(),
		newRoute(),
		newConfig(),
		newDatabases(),
		newFeeds(),
		newScrub(),
		newMaintain(),

		// Disasters
		newForceQuorum(),
		newReinit(),
		newRepair(),
		newVerify(),
		newFinishRestore(),

		// Development
		newDevcluster(),
		newVersion(),
		newMan(),
	}
}

// noArgs refuses words that no flag takes.
func noArgs(_ *cobra.Command, args []string) error {
	if len(args) > 0 {
		return usageError{fmt.Errorf("unexpected argument %q", args[0])}
	}
	return nil
}

// group is a command that only holds others.
func group(use, short, long string, children ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use: use, Short: short, Long: long,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return usageError{fmt.Errorf("unknown command %q", args[0])}
			}
			return usageError{errors.New("this command group needs a command")}
		},
	}
	cmd.AddCommand(children...)
	return cmd
}

func outputOf(cmd *cobra.Command) string {
	o, _ := cmd.Flags().GetString("output")
	return o
}

// show prints v as JSON, or as text does it.
func show(cmd *cobra.Command, v any, text func(io.Writer)) error {
	if outputOf(cmd) == "json" {
		return terminal.PrintJSON(cmd.OutOrStdout(), v)
	}
	text(cmd.OutOrStdout())
	return nil
}

func newVersion() *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version of mtmctl", Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return show(cmd, map[string]string{"version": version}, func(w io.Writer) { fmt.Fprintln(w, "mtmctl", version) })
		},
	}
}
