package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"

	sd "github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"

	"mtm/cmd/mtmd/internal/config"
	"mtm/cmd/mtmd/internal/logkey"
	"mtm/cmd/mtmd/internal/reinit"
)

// version is set at link time.
var version = "0.1.0-dev"

// Exit codes of mtmd.
const (
	exitFailure = 1 // it ran, and could not go on
	exitUsage   = 2 // wrong flags or configuration
)

// errUsage marks mistakes in flags and configuration.
type errUsage struct{ error }

func (e errUsage) Unwrap() error { return e.error }

func main() {
	abortOnCrash()
	if err := newCommand().Execute(); err != nil {
		fmt.Fprintln(os.Stderr, "mtmd:", err)
		if errors.As(err, &errUsage{}) {
			os.Exit(exitUsage)
		}
		os.Exit(exitFailure)
	}
}

func newCommand() *cobra.Command {
	var file string
	var checkOnly bool
	cmd := &cobra.Command{
		Use:   "mtmd",
		Short: "Makes the PostgreSQL beside it a node of a synchronous multimaster cluster",
		Long: "mtmd makes the PostgreSQL beside it a node of a synchronous multimaster cluster.\n\n" +
			"Every setting is a key of the TOML file, a flag, or MTM_NAME in the environment; flags override the\n" +
			"environment, which overrides the file. SIGHUP reloads log_level, peers, and the rules, certificates and limits\n" +
			"for clients; SIGTERM stops mtmd.",
		Version: version, SilenceUsage: true, SilenceErrors: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := config.Load(file, cmd.Flags())
			if err != nil {
				return errUsage{err}
			}
			if checkOnly {
				fmt.Println("configuration is valid")
				return nil
			}
			if cfg.IsReferee() {
				return runReferee(cfg)
			}
			return run(cfg, func() (config.Config, error) { return config.Load(file, cmd.Flags()) })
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
	return cmd
}

// run brings the daemon up, and returns when it has stopped.
func run(cfg config.Config, reload func() (config.Config, error)) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	level := new(slog.LevelVar)
	l, err := cfg.Level()
	if err != nil {
		return errUsage{err}
	}
	level.Set(l)
	log := newLogger(cfg, level)
	collectSeldom()
	var running atomic.Pointer[daemon]
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	defer signal.Stop(hup)
	go func() { // ends with the process
		for range hup {
			if d := running.Load(); d != nil {
				d.reload(reload, level)
			}
		}
	}()
	supervisor := reinit.New(cfg, version, log)
	err = supervisor.Run(ctx, reload, func(ctx context.Context, cfg config.Config) error {
		d, err := newDaemon(cfg, log, supervisor)
		if err != nil {
			return err
		}
		defer d.close()
		running.Store(d)
		defer running.Store(nil)
		return d.Run(ctx)
	})
	_, _ = sd.SdNotify(false, sd.SdNotifyStopping)
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		log.Info("stopped")
		return nil
	}
	return err
}

func newLogger(cfg config.Config, level slog.Leveler) *slog.Logger {
	opts := &slog.HandlerOptions{Level: level}
	if cfg.LogFormat == "json" {
		return slog.New(slog.NewJSONHandler(os.Stderr, opts))
	}
	return slog.New(slog.NewTextHandler(os.Stderr, opts))
}

// reload takes over what may change while mtmd runs: the log level, the addresses of peers and the access of clients. Certificates
// between nodes are read again by themselves when their files change.
func (d *daemon) reload(read func() (config.Config, error), level *slog.LevelVar) {
	cfg, err := read()
	if err == nil {
		if l, lerr := cfg.Level(); lerr == nil {
			level.Set(l)
		}
		d.members.SetPeers(cfg.Peers)
		d.access.Store(&cfg.Access)
	}
	if err != nil {
		d.log.Error("configuration not reloaded: keeping the previous settings", logkey.Error, err)
		return
	}
	d.log.Info("configuration reloaded", "log_level", cfg.LogLevel)
}
