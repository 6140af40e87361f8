package reinit

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	ctl "mtm/admin"
	"mtm/coordinator/journal"
	"mtm/daemon/config"
	"mtm/daemon/fault"
	"mtm/daemon/health/pgmonitor"
	"mtm/daemon/health/repair"
	"mtm/daemon/localpg"
	"mtm/daemon/members/membership"
	"mtm/internal/mtm"
	"mtm/internal/process/durable"
	"mtm/internal/process/logkey"
	"mtm/internal/process/retry"
	"mtm/logrep/initcopy"
)

var taskDiscard = retry.Task{Failure: "could not discard the database yet", Hint: retry.SeePostgres, Level: slog.LevelWarn}

const (
	lingerUnasked = 3 * time.Second // how long an mtmd that cannot start waits for mtmctl
	lingerAsked   = 5 * time.Minute // and how long after its last call: the operator is reading a question
)

// Supervisor runs the daemon, and starts it anew after it has discarded the node's copy.
type Supervisor struct {
	cfg     config.Config
	version string
	log     *slog.Logger

	asked    chan struct{} // capacity 1: mtmctl reinit has called
	ordered  chan struct{} // capacity 1: the order was written
	ordering sync.Mutex    // held from the checks of an order until it is written

	rehearser  *membership.Rehearser
	rehearsing atomic.Int32 // calls that are running
}

// New makes a Supervisor. It starts no goroutine.
func New(cfg config.Config, version string, log *slog.Logger) *Supervisor {
	sup := &Supervisor{cfg: cfg, version: version, log: log, asked: make(chan struct{}, 1), ordered: make(chan struct{}, 1)}
	sup.rehearser = membership.NewRehearser(membership.Config{
		NodeID: cfg.NodeID, Cluster: cfg.Cluster, Postgres: cfg.Postgres, PeerAdvertise: cfg.PeerAdvertise, Peers: cfg.Peers, Certs: cfg.CertFiles(),
		CheckReplaceable: sup.checkReplaceable, Log: retry.NewBoard(time.Now).Logger(log),
	}, cfg.DataDir)
	return sup
}

// Run returns what daemon returns, unless an order has ended it. daemon must have closed the journal and its listeners by then.
// reload reads the settings for each further start.
func (sup *Supervisor) Run(ctx context.Context, reload func() (config.Config, error), daemon func(context.Context, config.Config) error) error {
	var tidying sync.WaitGroup
	defer tidying.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	tidying.Go(func() { sup.rehearser.Tidy(ctx) })
	for cfg := sup.cfg; ; cfg = sup.reloaded(cfg, reload) {
		if sup.hasOrder() {
			if err := sup.standBy(ctx, ctl.CopyDiscarding, nil, sup.discard); err != nil {
				return err
			}
		}
		err := sup.untilOrdered(ctx, func(ctx context.Context) error { return daemon(ctx, cfg) })
		if ctx.Err() == nil && !sup.hasOrder() && (pgmonitor.Unusable(err) || journal.Damaged(err)) {
			dismiss(sup.asked) // of a call to the daemon
			if failed := sup.standBy(ctx, ctl.CopyUnusable, err, sup.linger); failed != nil {
				sup.log.Debug("stopped waiting for mtmctl reinit", logkey.Error, failed)
			}
		}
		if ctx.Err() != nil || !sup.hasOrder() {
			return err
		}
	}
}

// reloaded keeps a new daemon from losing what SIGHUP has changed. The node must stay the one that was discarded.
func (sup *Supervisor) reloaded(last config.Config, reload func() (config.Config, error)) config.Config {
	cfg, err := reload()
	if err != nil || cfg.NodeID != last.NodeID || cfg.Cluster != last.Cluster || cfg.DataDir != last.DataDir || cfg.Postgres != last.Postgres {
		return last
	}
	return cfg
}

// untilOrdered runs daemon with a context that an order ends.
func (sup *Supervisor) untilOrdered(ctx context.Context, daemon func(context.Context) error) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watching.Go(func() {
		select {
		case <-sup.ordered:
			cancel(ErrOrdered)
		case <-ctx.Done():
		}
	})
	return daemon(ctx)
}

// linger returns when there is an order, or when mtmctl has not called for a while.
func (sup *Supervisor) linger(ctx context.Context, _ func(error)) error {
	for wait := lingerUnasked; ; wait = lingerAsked {
		select {
		case <-sup.asked:
		case <-sup.ordered:
			return nil
		case <-time.After(wait):
			if sup.rehearsing.Load() == 0 {
				return nil
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// discard carries out the order. It tries until PostgreSQL lets it, and tells report why it does not.
func (sup *Supervisor) discard(ctx context.Context, report func(error)) error {
	o, err := sup.loadOrder()
	if err != nil {
		return err
	}
	sup.log.Warn("discarding the node's stored state, as mtmctl has ordered", "database", o.Database)
	fault.Point("reinit-ordered")
	log := retry.NewBoard(time.Now).Logger(sup.log) // only to keep repeats out of the log: report tells mtmctl
	err = journal.Discard(sup.cfg.DataDir, func() error {
		for o.Database != "" {
			err := sup.discardDatabase(ctx, o)
			if err == nil {
				fault.Point("reinit-database")
				return nil
			}
			report(err)
			taskDiscard.Failed(log, err)
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(localpg.Retry):
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	if o.Database == "" { // they would mislead a node of another cluster
		if err := os.RemoveAll(sup.path(positionsFile)); err != nil {
			return err
		}
	}
	if err := repair.ForgetIncidents(sup.cfg.DataDir); err != nil {
		return err
	}
	fault.Point("reinit-journal")
	sup.ordering.Lock()
	defer sup.ordering.Unlock()
	dismiss(sup.ordered)
	if err := os.Remove(sup.path(orderFile)); err != nil {
		return err
	}
	return durable.Sync(sup.cfg.DataDir)
}

func (sup *Supervisor) discardDatabase(ctx context.Context, o order) error {
	target, err := initcopy.NewTarget(ctx, sup.cfg.Postgres)
	if err != nil {
		return err
	}
	now, err := target.Presence(ctx)
	if err != nil {
		return err
	}
	if now.SystemIdentifier != o.SystemIdentifier || now.Database != o.Database {
		sup.log.Warn("the setting postgres names another database than the order did: it is left alone; run mtmctl reinit again", "database", now.Database)
		return nil
	}
	return target.DiscardAll(ctx, func(id mtm.DatabaseID, conn *pgx.Conn) error {
		if err := sup.savePositions(ctx, id, conn); err != nil { // a damaged database must go all the same
			sup.log.Warn("could not save the positions of the old copy's sequences", logkey.Error, err)
		}
		fault.Point("reinit-vacated")
		return ctx.Err()
	})
}

func (sup *Supervisor) path(name string) string { return filepath.Join(sup.cfg.DataDir, name) }

// writeFile replaces a file in data_dir atomically and durably.
func (sup *Supervisor) writeFile(name string, text []byte) error {
	return durable.Replace(sup.path(name), text)
}

func dismiss(signal <-chan struct{}) {
	select {
	case <-signal:
	default:
	}
}

func notify(signal chan<- struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}
