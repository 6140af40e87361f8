package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"

	sd "github.com/coreos/go-systemd/v22/daemon"
	"golang.org/x/sync/errgroup"

	"mtm/coordinator/journal"
	"mtm/daemon/admission"
	"mtm/daemon/config"
	"mtm/daemon/disks"
	"mtm/daemon/engine"
	"mtm/daemon/events"
	"mtm/daemon/health/pgmonitor"
	"mtm/daemon/health/repair"
	"mtm/daemon/health/reporting"
	"mtm/daemon/health/scrub"
	"mtm/daemon/jobs/databases"
	"mtm/daemon/jobs/feeds"
	"mtm/daemon/large"
	"mtm/daemon/localpg"
	"mtm/daemon/locking/lockwatch"
	"mtm/daemon/locking/rowpeers"
	"mtm/daemon/members/drain"
	"mtm/daemon/members/forcequorum"
	"mtm/daemon/members/leader"
	"mtm/daemon/members/membership"
	"mtm/daemon/members/reinit"
	"mtm/daemon/metrics"
	"mtm/daemon/serverconf"
	"mtm/daemon/settings"
	"mtm/daemon/store"
	"mtm/dmq"
	"mtm/internal/mtm"
	"mtm/internal/network/cert"
	"mtm/internal/process/contain"
	"mtm/internal/process/logkey"
	"mtm/logrep"
	"mtm/sql/gateway"
)

// daemon is one mtmd. It first waits to be made a node (init-cluster or add-node), and then is a member of its cluster.
type daemon struct {
	cfg        config.Config
	log        *slog.Logger
	guard      *contain.Guard
	metrics    *metrics.Metrics
	journal    *journal.Journal
	room       *large.Guard
	disks      *disks.Keeper
	events     *events.Log
	store      *store.Store
	reinit     *reinit.Supervisor
	pg         *localpg.Server
	engine     *engine.Engine
	locks      *lockwatch.Watcher
	monitor    *pgmonitor.Monitor
	members    *membership.Manager
	quorum     *forcequorum.Service
	ahead      *large.Ahead
	incidents  *repair.Incidents
	quarantine *repair.Quarantine
	reporter   *reporting.Reporter
	storage    *reporting.StorageErrors
	settings   *settings.Cluster
	pgConfig   *serverconf.Keeper
	router     *leader.Router
	rowPeers   *rowpeers.Peers
	drain      *drain.Service
	databases  *databases.Registry
	feeds      *feeds.Keeper
	scrub      *scrub.Scrubber
	home       *served
	others     *others

	certificate *cert.Watch
	admission   *admission.Keeper

	gateway *gateway.Server                // set by serve
	serving atomic.Pointer[gateway.Server] // the same, for a shutdown that may come before
	tokens  *tokens
	revival logrep.Revival // of PostgreSQL
}

func (d *daemon) close() {
	d.events.Close()
	if err := d.journal.Close(); err != nil {
		d.log.Error("could not close the journal", logkey.Error, err)
	}
}

// Run serves until ctx ends, or until it cannot go on. At the end of ctx it first leaves the others in an orderly way.
func (d *daemon) Run(ctx context.Context) error {
	err := d.serve(d.outlive(ctx))
	d.reporter.Exiting(ctx, err)
	return err
}

// outlive gives a context that ends when ctx has ended and this node has left the others. Its cause is what clients are told.
func (d *daemon) outlive(ctx context.Context) context.Context {
	inner, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	context.AfterFunc(ctx, func() {
		defer cancel(engine.ErrStopping)
		if !errors.Is(context.Cause(ctx), reinit.ErrOrdered) { // else no transaction can commit, and a drain could outlast uninstall's hold
			d.drain.BeforeStop(inner, d.cfg.DrainOnStop)
			d.endDraws(inner)
		}
		d.engine.Depart()
	})
	return inner
}

// clientProcesses lists the PostgreSQL processes of the gateway's sessions.
func (d *daemon) clientProcesses() (pids []int32) {
	for _, s := range d.gateway.Sessions() {
		pids = append(pids, s.PID)
	}
	return pids
}

func (d *daemon) serve(ctx context.Context) error {
	cluster, err := d.store.LoadCluster()
	if err != nil {
		return err
	}
	d.members.RefuseClients(cluster)
	if d.gateway, err = d.newGateway(); err != nil {
		return err
	}
	d.serving.Store(d.gateway)
	d.members.SetClients(d.clientProcesses)
	d.metrics.Registry.MustRegister(metrics.ExpiryGauge(d.certificate))
	g, ctx := errgroup.WithContext(ctx)
	defer context.AfterFunc(ctx, func() { d.engine.Refuse(engine.ErrStopping) })()
	g.Go(func() error { return d.certificate.Run(ctx) })
	g.Go(func() error { return d.guard.Job("the watch on disks", d.disks.Run)(ctx) })
	g.Go(func() error { return d.disks.RunCheckpoints(ctx) })
	history := d.guard.Job("the watch on warnings", func(ctx context.Context) error { return d.reporter.Watch(ctx, d.certificate) })
	g.Go(func() error { return history(ctx) })
	if d.cfg.HTTPListen != "" {
		l, err := net.Listen("tcp", d.cfg.HTTPListen)
		if err != nil {
			return fmt.Errorf("setting http_listen: %w", err)
		}
		g.Go(func() error { return d.reporter.RunHTTP(ctx, l) })
	}
	g.Go(func() error { return d.gateway.Run(ctx) })
	g.Go(func() error { return d.others.sessions.Run(ctx) })
	g.Go(func() error { return d.others.sweeps.Run(ctx) })
	g.Go(func() error { return d.live(ctx, cluster) })
	return g.Wait()
}

// live goes through the phases.
func (d *daemon) live(ctx context.Context, cluster *store.Cluster) error {
	if cluster == nil {
		if err := errors.Join(d.members.Tidy(ctx), d.home.repair.ForgetIncidents()); err != nil {
			return err
		}
	}
	for cluster == nil {
		if err := d.waitForCluster(ctx); err != nil {
			return err
		}
		var err error
		if cluster, err = d.store.LoadCluster(); err != nil {
			return err
		}
	}
	return d.serveMember(ctx, cluster)
}

// waitForCluster serves the admin service only, until somebody makes this a node.
func (d *daemon) waitForCluster(ctx context.Context) error {
	joined := d.members.BeginWait()
	queue, err := d.newQueue(nil, nopSink{})
	if err != nil {
		return err
	}
	d.log.Info("waiting for mtmctl init-cluster or add-node", "peer_listen", d.cfg.PeerListen)
	_, _ = sd.SdNotify(false, sd.SdNotifyReady)
	inner, cancel := context.WithCancel(ctx)
	defer cancel()
	g, inner := errgroup.WithContext(inner)
	g.Go(func() error { return queue.Run(inner) })
	g.Go(func() error { return d.members.UndoLater(inner) })
	g.Go(func() error {
		select {
		case <-joined:
			cancel()
			return nil
		case <-inner.Done():
			return inner.Err()
		}
	})
	if err := g.Wait(); err != nil && !errors.Is(err, context.Canceled) {
		return err
	}
	return ctx.Err()
}

// nopSink is the sink of a queue without peers.
type nopSink struct{}

func (nopSink) Received(mtm.Message)      {}
func (nopSink) Urgent(mtm.Message)        {}
func (nopSink) PeerUp(mtm.NodeID, uint64) {}
func (nopSink) PeerDown(mtm.NodeID)       {}

func (d *daemon) newQueue(cluster *store.Cluster, sink dmq.Sink) (*dmq.Queue, error) {
	files := d.cfg.CertFiles()
	server, err := cert.ServerConfig(files)
	if err != nil {
		return nil, err
	}
	client, err := cert.ClientConfig(files, "")
	if err != nil {
		return nil, err
	}
	last, err := pgmonitor.LoadMarks(d.journal)
	if err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", d.cfg.PeerListen)
	if err != nil {
		return nil, fmt.Errorf("setting peer_listen: %w", err)
	}
	cfg := dmq.Config{
		Node: d.cfg.NodeID, Cluster: d.cfg.Cluster, Listener: l, Peers: map[mtm.NodeID]string{}, ServerTLS: server,
		ClientTLS: client, Sink: sink, Direct: true, Spills: d.room, Marks: last, Register: d.register, Logger: d.log,
		HeartbeatInterval: d.cfg.HeartbeatSend, RecvTimeout: d.cfg.HeartbeatRecv, Waits: cluster == nil, Ahead: d.ahead.Transport(),
	}
	if cluster != nil {
		cfg.Mark = func() dmq.Mark { return dmq.Mark{ID: cluster.Member, Record: d.journal.Durable()} }
		for _, n := range cluster.Nodes {
			if n.ID != d.cfg.NodeID && !n.Gone() {
				cfg.Peers[n.ID] = d.members.PeerAddress(n)
			}
		}
	}
	q, err := dmq.New(cfg)
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return q, nil
}
