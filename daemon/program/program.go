// Package program is what mtmd and mtm-referee share: the command line, the exit codes, the log and the referee itself.
// It imports nothing that only a node needs, because Linux may count a program's whole file as resident memory.
package program

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mtm/admin/variables"
	"mtm/daemon/config"
	"mtm/internal/text/terminal"
	"mtm/internal/text/units"
)

// Program describes one of the two programs.
type Program struct {
	Name, Version string
	Short, Long   string // its help
	// RunNode runs a node until it has stopped. Without it the program is always a referee.
	RunNode func(cfg config.Config, reload func() (config.Config, error)) error
}

// refereeFlags matter to a referee. It accepts the others too.
var refereeFlags = []string{
	"config", "check-config", "cluster", "data-dir", "peer-listen", "http-listen", "tls-ca", "tls-cert", "tls-key", "log-level", "log-format",
}

// Exit codes.
const (
	exitFailure = 1 // it ran, and could not go on
	exitUsage   = 2 // wrong flags or configuration
)

// errUsage marks mistakes in flags and configuration.
type errUsage struct{ error }

func (e errUsage) Unwrap() error { return e.error }

// Main runs the program with the process's arguments, and exits if it fails.
func (p Program) Main() {
	abortOnCrash()
	if err := p.command().Execute(); err != nil {
		terminal.PrintError(os.Stderr, p.Name, err)
		if errors.As(err, &errUsage{}) {
			os.Exit(exitUsage)
		}
		os.Exit(exitFailure)
	}
}

func (p Program) command() *cobra.Command {
	var file string
	var checkOnly bool
	cmd := &cobra.Command{
		Use: p.Name, Short: p.Short, Long: p.Long,
		Version: p.Version, SilenceUsage: true, SilenceErrors: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := config.Load(file, cmd.Flags())
			variables.Warn(NewLogger(cfg, slog.LevelWarn), os.Environ()) // first, since one may be the cause of err
			if err != nil {
				return errUsage{err}
			}
			if p.RunNode == nil && !cfg.IsReferee() {
				return errUsage{errors.New("this program is only a referee: a node runs mtmd")}
			}
			if checkOnly {
				fmt.Println("configuration is valid")
				return nil
			}
			if cfg.IsReferee() {
				return runReferee(cfg, p.Version)
			}
			return p.RunNode(cfg, func() (config.Config, error) { return config.Load(file, cmd.Flags()) })
		},
	}
	cmd.Args = func(_ *cobra.Command, args []string) error {
		if len(args) > 0 {
			return errUsage{fmt.Errorf("unexpected argument %q", args[0])}
		}
		return nil
	}
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return errUsage{err} })
	cmd.Flags().StringVar(&file, "config", "", "configuration file (TOML)")
	cmd.Flags().BoolVar(&checkOnly, "check-config", false, "check the configuration and exit")
	config.AddFlags(cmd.Flags())
	if p.RunNode == nil {
		cmd.Flags().VisitAll(func(f *pflag.Flag) { f.Hidden = !slices.Contains(refereeFlags, f.Name) })
		_ = cmd.Flags().Set("referee", "true")
	}
	units.ExtendCommand(cmd)
	return cmd
}

// NewLogger logs to standard error, in the configured format.
func NewLogger(cfg config.Config, level slog.Leveler) *slog.Logger {
	opts := &slog.HandlerOptions{Level: level}
	if cfg.LogFormat == "json" {
		return slog.New(slog.NewJSONHandler(os.Stderr, opts))
	}
	return slog.New(slog.NewTextHandler(terminal.Lines(os.Stderr), opts))
}
