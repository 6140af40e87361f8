package container

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"mtm/internal/pg/xidskip"
	"mtm/internal/process/retry"
)

const (
	restartPause = time.Second // before mtmd is started again
	exitUsage    = 2           // of mtmd: its settings are wrong
	readyWait    = 3 * time.Second
)

// node is the container's life.
type node struct {
	*Config
	log          *slog.Logger
	env          []string // of PostgreSQL's programs
	postgresArgs []string
}

// Run serves until ctx ends, and then drains the node and stops its server. It also ends, with an error, when PostgreSQL does.
func Run(ctx context.Context, c *Config, postgresArgs []string, log *slog.Logger) error {
	n := &node{
		Config: c, log: retry.NewBoard(time.Now).Logger(log),
		env: append(withoutClientSettings(os.Environ()), "PGDATA="+c.data), postgresArgs: c.backup.withDefaults(postgresArgs),
	}
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	defer signal.Stop(hup)
	for _, name := range []string{"MTM_DATA_DIR", "MTM_POSTGRES"} {
		if os.Getenv(name) != "" {
			log.Warn("environment variable is ignored in a container: use PGDATA and POSTGRES_DB", "variable", name)
		}
	}
	if err := command(ctx, c.daemonEnv(os.Environ()), "mtmd", "--check-config").Run(); err != nil {
		return fmt.Errorf("mtmd --check-config: %w", err)
	}
	lock, state, err := c.openVolume()
	if err != nil {
		return err
	}
	defer func() { _ = lock.Close() }()
	if state != empty && c.restore.stanza != "" {
		log.Warn("MTM_RESTORE_FROM is ignored, because the volume has data: remove the variable, or empty the volumes of all nodes to restore again")
	}
	if state != prepared {
		if err := n.prepare(ctx, state); ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
	}
	if err := n.recallNames(); err != nil {
		return err
	}
	if err := n.writeClientPassword(); err != nil {
		return err
	}
	for {
		skipTo, err := n.serve(ctx, hup)
		if err != nil || skipTo == 0 {
			return err
		}
		if err := n.endStanza(); err != nil { // the WAL begins anew
			return err
		}
		n.log.Info("skipping to the cluster's transaction IDs", "next", skipTo)
		if err := (xidskip.Server{Data: n.data}).AsLastStarted().To(ctx, skipTo); ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// serve runs PostgreSQL and mtmd. It also stops them if the node must skip to a transaction ID, and gives that.
func (n *node) serve(ctx context.Context, hup <-chan os.Signal) (skipTo uint64, _ error) {
	archive, err := n.openArchive()
	if err != nil {
		return 0, err
	}
	postgres, err := n.startPostgres(archive.env(), archive.serverOptions()...)
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var chores sync.WaitGroup
	chores.Go(func() { n.form(ctx, cancel) })
	if archive != nil {
		chores.Go(func() { archive.keepBackups(ctx, n.backup.every, n.log) })
	}
	err = n.keepDaemon(ctx, postgres, hup)
	cancel(nil)
	chores.Wait()
	behind, _ := errors.AsType[behindError](context.Cause(ctx))
	return behind.target, errors.Join(err, postgres.stop(syscall.SIGINT))
}

// startPostgres runs PostgreSQL with further variables and options. It leaves the TCP port to the gateway.
func (n *node) startPostgres(env []string, args ...string) (*process, error) {
	own := []string{"-D", n.data, "-p", port, "-c", ownOption, "-c", "listen_addresses=", "-c", "unix_socket_directories=" + socketDir}
	return start(slices.Concat(n.env, env), slices.Concat([]string{"postgres"}, n.postgresArgs, own, args)...)
}

// keepDaemon starts mtmd again when it exits, as its unit does: mtmctl reinit counts on that.
func (n *node) keepDaemon(ctx context.Context, postgres *process, hup <-chan os.Signal) error {
	for {
		mtmd, err := start(n.daemonEnv(os.Environ()), "mtmd")
		if err != nil {
			return err
		}
		for ended, again := mtmd.done, (<-chan time.Time)(nil); ended != nil || again != nil; {
			select {
			case s := <-hup:
				mtmd.signal(s)
				postgres.signal(s)
			case <-ctx.Done():
				n.awaitRelief(context.WithoutCancel(ctx))
				_ = mtmd.stop(syscall.SIGTERM) // it has logged why
				return nil
			case <-postgres.done:
				_ = mtmd.stop(syscall.SIGTERM)
				return errors.New("PostgreSQL has ended")
			case <-ended:
				if exit, is := errors.AsType[*exec.ExitError](mtmd.err); is && exit.ExitCode() == exitUsage {
					return errors.New("mtmd refuses its settings")
				}
				n.log.Warn("mtmd has ended; starting it again", "error", mtmd.err)
				ended, again = nil, time.After(restartPause)
			case <-again:
				again = nil
			}
		}
	}
}

// ForbidCoreFiles does for this process and its children what LimitCORE does in mtmd's unit. mtmd ends a crash with SIGABRT, and its core
// file would contain passwords and keys. Most engines allow core files by default.
func ForbidCoreFiles() error {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_CORE, &limit); err != nil {
		return err
	}
	limit.Cur = 0
	return syscall.Setrlimit(syscall.RLIMIT_CORE, &limit)
}

// writeClientPassword lets commands in the container log in at the gateways. The image's PGPASSFILE names the file.
func (n *node) writeClientPassword() error {
	escape := strings.NewReplacer(`\`, `\\`, ":", `\:`).Replace
	return os.WriteFile(filepath.Join(socketDir, "pgpass"), []byte("*:*:*:"+escape(n.user)+":"+escape(n.password)+"\n"), 0o600)
}

// Ready fails unless the node in this container serves. listen is its setting health_listen, or empty.
func Ready(ctx context.Context, listen string) error {
	host, healthPort, err := net.SplitHostPort(cmp.Or(listen, defaultHealth))
	if err != nil {
		return fmt.Errorf("MTM_HEALTH_LISTEN: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, readyWait)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+net.JoinHostPort(cmp.Or(host, "127.0.0.1"), healthPort)+"/healthz", nil)
	if err != nil {
		return err
	}
	answer, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request) // by no proxy
	if err != nil {
		return err
	}
	defer func() { _ = answer.Body.Close() }()
	if answer.StatusCode != http.StatusOK {
		word, _ := io.ReadAll(io.LimitReader(answer.Body, 100))
		return fmt.Errorf("the node does not serve: %s", bytes.TrimSpace(word))
	}
	return nil
}
