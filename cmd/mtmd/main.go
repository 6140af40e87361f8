package main

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"

	sd "github.com/coreos/go-systemd/v22/daemon"

	"mtm/daemon/config"
	"mtm/daemon/members/reinit"
	"mtm/daemon/program"
	"mtm/internal/process/logkey"
)

// version is set at link time.
var version = "devel"

func main() {
	program.Program{
		Name: "mtmd", Version: version, RunNode: run,
		Short: "Makes the PostgreSQL beside it a node of a synchronous multimaster cluster",
		Long: "mtmd makes the PostgreSQL beside it a node of a synchronous multimaster cluster.\n\n" +
			"Every setting is a key of the TOML file, a flag, or MTM_NAME in the environment; flags override the\n" +
			"environment, which overrides the file. SIGHUP reloads log_level, peers, and the settings\n" +
			"for clients; certificate files are followed without it. SIGTERM stops mtmd.",
	}.Main()
}

// run brings the daemon up, and returns when it has stopped.
func run(cfg config.Config, reload func() (config.Config, error)) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	level := new(slog.LevelVar)
	l, err := cfg.Level()
	if err != nil {
		return err
	}
	level.Set(l)
	log := program.NewLogger(cfg, level)
	collectSeldom()
	var running atomic.Pointer[daemon]
	stopHealth, err := serveHealth(cfg.HealthListen, &running, log)
	if err != nil {
		return err
	}
	defer stopHealth()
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

// reload takes over what may change while mtmd runs: the log level, the addresses of peers and the access of clients. Certificates
// are read again by themselves when their files change.
func (d *daemon) reload(read func() (config.Config, error), level *slog.LevelVar) {
	cfg, err := read()
	if err == nil {
		if l, lerr := cfg.Level(); lerr == nil {
			level.Set(l)
		}
		d.members.SetPeers(cfg.Peers)
		d.admission.Set(admissionSettings(cfg))
	}
	if err != nil {
		d.log.Error("configuration not reloaded: keeping the previous settings", logkey.Error, err)
		return
	}
	d.log.Info("configuration reloaded", "log_level", cfg.LogLevel)
}
