package main

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	sd "github.com/coreos/go-systemd/v22/daemon"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/jackc/pgx/v5"

	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/daemon/admission"
	"mtm/daemon/config"
	"mtm/daemon/disks"
	"mtm/daemon/engine"
	"mtm/daemon/events"
	"mtm/daemon/fault"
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
	"mtm/internal/process/retry"
	"mtm/logrep"
	"mtm/logrep/capture"
	"mtm/logrep/nodestate"
	"mtm/logrep/payload"
	"mtm/proto/mtmpb"
	"mtm/referee"
	"mtm/sql/gateway"
	"mtm/sql/schema"
)

// newDaemon opens the journal and makes the parts that live as long as the process, each after those that it needs. None runs yet.
func newDaemon(cfg config.Config, log *slog.Logger, supervisor *reinit.Supervisor) (*daemon, error) {
	retries := retry.NewBoard(time.Now)
	log = retries.Logger(log)
	certificate, err := cert.NewWatch(cfg.CertFiles(), log)
	if err != nil {
		return nil, err
	}
	before, synced := fault.Disk()
	j, err := journal.Open(cfg.DataDir, journal.Options{
		Retention: journal.Retention{Size: cfg.RetentionSize, Age: cfg.RetentionTime}, Logger: log, Before: disks.ForJournal(cfg.DataDir, before), Synced: synced,
	})
	if err != nil {
		reporting.TellFailedStart(store.Config{NodeID: cfg.NodeID, Cluster: cfg.Cluster, DataDir: cfg.DataDir}, cfg.Peers, cfg.CertFiles(), err, log)
		return nil, err
	}
	history := events.Open(cfg.DataDir, cfg.NodeID, log)
	log = retries.Logger(history.Logger())
	d := &daemon{cfg: cfg, log: log, guard: contain.New(log), events: history, metrics: metrics.New(), tokens: newTokens(), journal: j, reinit: supervisor}
	d.certificate, d.admission = certificate, admission.New(admissionSettings(cfg), certificate.Certificate)
	d.store = store.New(store.Config{NodeID: cfg.NodeID, Cluster: cfg.Cluster, DataDir: cfg.DataDir, Journal: j})
	d.room = large.NewGuard(j.Spills(), log)
	d.pg = localpg.New(cfg.Postgres, func() bool { return d.engine.Stopping() })
	d.disks = disks.New(disks.Config{
		DataDir: cfg.DataDir, Connect: d.pg.Connect, IsNode: d.isNode, Grown: j.Grown, Checkpoint: func() { d.engine.Checkpoint() }, Log: log,
		Abort: func(pid int32, cause *mtm.Error) { d.gateway.Doom(pid, gateway.Rival{Cause: cause}) },
	})
	d.incidents = repair.OpenIncidents(cfg.DataDir, log)
	d.engine = engine.New(engine.Config{
		NodeID: cfg.NodeID, HeartbeatSend: cfg.HeartbeatSend, HeartbeatRecv: cfg.HeartbeatRecv, PermitTimeout: cfg.PermitTimeout,
		ResolveTimeout: cfg.ResolveTimeout, LogMinCommit: cfg.LogMinCommit, OneRoundTrip: cfg.OneRoundTrip, ReadersWait: cfg.ReadersWait,
		Referee: cfg.Referee, RefereeConfig: d.refereeConfig,
		SlowAfter: cfg.Slow.Threshold, Slow: cfg.Slow.Exclude, Rejoin: cfg.Slow.Rejoin, OutageGrace: cfg.OutageGrace,
		Journal: j, Connect: d.pg.Connect, Metrics: d.metrics, Incident: d.incidents.RecordBypass, Reserve: d.disks, Log: log,
		LoginsHang: func() bool { return d.monitor.LoginsHang() },
		AwaitNote:  func(ctx context.Context, record uint64) error { return d.monitor.AwaitNote(ctx, record) },
	})
	d.ahead = large.NewAhead(large.Config{Timeout: cfg.ApplyAhead, Core: d.engine, Open: j.Spills().OpenGrowing, Registry: d.metrics.Registry})
	d.monitor = pgmonitor.New(pgmonitor.Config{
		DataDir: cfg.DataDir, Journal: j, Store: d.store, Connect: d.pg.Connect, Log: log, Incident: d.incidents.Record, Gateway: d.gatewayConfig, Status: d.engine.Status,
		FollowTLS: d.admission.Follow,
		NodeID:    cfg.NodeID, Silence: cfg.HeartbeatRecv, Undone: d.engine.Undone,
		Ends:          func(ctx context.Context) ([]mtm.Ended, error) { return capture.PeekEnds(ctx, d.logrepConfig()) },
		Excluded:      func() []string { return d.settings.Current().LocalDatabases() },
		Replicated:    func(ctx context.Context) ([]schema.Database, error) { return d.databases.List(ctx) },
		Peek:          func(ctx context.Context, query func(*pgx.Conn) error) error { return d.settings.Peek(ctx, query) },
		Reloaded:      func() { d.pgConfig.Reloaded() },
		PerNode:       func(name string) bool { return d.pgConfig.PerNode(name) },
		ConnectTo:     func(id mtm.DatabaseID) localpg.ConnectFunc { return d.databases.Connect(id) },
		UpgradeOthers: func(ctx context.Context) error { return d.databases.Upgrade(ctx) },
		Subscriptions: d.subscriptions,
	})
	d.makeMembership()
	d.makeServices(retries)
	d.home, d.others = d.newServed(mtm.HomeDatabase), newOthers(d)
	return d, nil
}

// makeMembership makes the parts that know the other nodes, the settings and the databases.
func (d *daemon) makeMembership() {
	cfg, log, j, supervisor := d.cfg, d.log, d.journal, d.reinit
	d.members = membership.New(membership.Config{
		NodeID: cfg.NodeID, Cluster: cfg.Cluster, Postgres: cfg.Postgres, PeerAdvertise: cfg.PeerAdvertise, Peers: cfg.Peers,
		MaxWorkers: cfg.MaxWorkers, Certs: cfg.CertFiles(), Referee: cfg.Referee, RefereeConfig: d.refereeConfig,
		Logrep: d.logrepConfig, Connect: d.pg.Connect, Journal: j, Store: d.store, Core: d.engine, Positions: supervisor.Positions, Gateway: d.gatewayConfig, Log: log,
		CheckReplaceable: func(ctx context.Context, name string) error { return d.databases.CheckReplaceable(ctx, name) },
		Subscriptions:    d.subscriptions, Rehearser: supervisor.Rehearser(), Deals: d.engine.KnowHeads,
	})
	d.locks = lockwatch.New(lockwatch.Config{
		NodeID: cfg.NodeID, Core: d.engine, Sessions: func() lockwatch.Sessions { return d.gateway }, Dial: d.members.Dial,
		Connect: func(id mtm.DatabaseID) localpg.ConnectFunc { return d.databases.Connect(id) }, Several: func() bool { return d.databases.Any() },
		Metrics: d.metrics.Locks, Log: log,
	})
	d.rowPeers = rowpeers.New(rowpeers.Config{NodeID: cfg.NodeID, Core: d.engine, Dial: d.members.Dial, Upgraded: d.engine.KnowHeads})
	d.engine.OnLapse(func(pids []uint32) { d.gateway.Lapse(pids) })
	d.settings = settings.New(settings.Config{
		NodeID: cfg.NodeID, Status: d.engine.Status, Catalog: d.engine.CatalogState, Commits: d.engine.Commits(),
		Connect: d.pg.Connect, Log: log, RefuseNewRoute: d.monitor.RefuseNewRoute,
	})
	d.pgConfig = serverconf.New(serverconf.Config{
		NodeID: cfg.NodeID, Workers: cfg.MaxWorkers, Journal: j, Status: d.engine.Status, Dial: d.members.Dial, Connect: d.pg.Connect, Log: log,
	})
	d.databases = databases.New(databases.Config{
		NodeID: cfg.NodeID, Core: d.engine, Server: d.pg, Settings: d.settings, Dial: d.members.Dial, IsNode: d.isNode, Adding: d.members.Donates, Fill: d.members.FillDatabase,
		Vacate: func(id mtm.DatabaseID) { d.scrub.Vacate(id); d.others.vacate(id) }, Forget: func(id mtm.DatabaseID) { d.others.forget(id) },
		ShedServices: func(n int) int { return d.others.sessions.Shed(n) }, Log: log,
	})
}

// makeServices makes the parts that watch the node, route its clients and report on it.
func (d *daemon) makeServices(retries *retry.Board) {
	cfg, log, j := d.cfg, d.log, d.journal
	d.feeds = feeds.New(feeds.Config{NodeID: cfg.NodeID, Settings: d.settings, Status: d.engine.Status, Replicated: d.databases.List, Log: log})
	d.scrub = scrub.New(scrub.Config{
		NodeID: cfg.NodeID, Core: d.engine, Store: j, Databases: d.databases, Dial: d.members.Dial, Log: log,
		Damaged:  func() (mtm.NodeSet, bool) { return d.quarantine.Nodes() },
		Incident: func(drift *mtmpb.Drift) { d.metrics.Incident.Inc(); d.incidents.RecordDrift(drift) },
	})
	d.storage = reporting.NewStorageErrors()
	d.quarantine = repair.NewQuarantine(repair.QuarantineConfig{
		NodeID: cfg.NodeID, Status: d.engine.Status, Dial: d.members.Dial,
		Damaged: func() []mtm.DatabaseID { return append(d.incidents.Damaged(), d.storage.Damaged()...) }, News: d.incidents.News(),
		Enforce: func() { d.gateway.EndQuarantined() },
		Full:    func() bool { return d.disks.Full() != nil || d.storage.Full() },
	})
	d.router = leader.New(leader.Config{
		NodeID: cfg.NodeID, Wait: cfg.PermitTimeout, Core: d.engine, Settings: d.settings, Dial: d.members.Dial, Connect: d.pg.Connect, Log: log,
		Databases: d.databases, State: j, Stirred: d.engine.Stirred, Damaged: d.quarantine.Nodes, Full: d.quarantine.FullNodes, EndDraws: d.endDenseDraws,
	})
	d.drain = drain.New(drain.Config{
		NodeID: cfg.NodeID, Core: d.engine, Sessions: func() drain.Sessions { return d.gateway }, Router: d.router,
		Dial: d.members.Dial, NextIncarnation: d.store.NextIncarnation, Log: log,
	})
	d.quorum = forcequorum.New(forcequorum.Config{
		NodeID: cfg.NodeID, Core: d.engine, Cluster: d.store.LoadCluster, Dial: d.members.DialNode, RefereeConfig: d.refereeConfig, Connect: d.pg.Connect, Log: log,
	})
	d.reporter = reporting.New(reporting.Config{
		NodeID: cfg.NodeID, Cluster: cfg.Cluster, Version: version, Conninfo: cfg.Conninfo, Core: d.engine, Warnings: d.monitor.Warnings,
		Store: d.store, Registry: d.metrics.Registry, Connect: d.pg.Connect, Revival: &d.revival, Silence: cfg.HeartbeatRecv, Log: log,
		ClusterLocks: func() bool { return d.settings.Current().ClusterLocks() }, Leader: d.router.Leader, Primary: d.router.Primary,
		Checks: []func() []overview.Warning{d.monitor.Logins, d.monitor.Standbys, d.quorum.Problems, d.disks.Problems, d.room.Problems, d.incidents.Problems, d.monitor.Notices, d.monitor.Horizons, d.monitor.Collations, d.admission.Problems, d.storage.Problems, d.monitor.PendingRestart, d.pgConfig.Problems, d.router.Problems, d.feeds.Problems, d.endedJobs},
		Shared: d.monitor.Shared,
		Scrub:  d.scrub.Describe,
		Damage: d.quarantine.Own, Full: d.quarantine.FullNodes,
		Drain: d.drain.Stage,
		Monitoring: reporting.Monitoring{
			Events: d.events, Retries: retries, Latency: d.metrics.NewLatency(), Outage: d.monitor.Outage, PeerAddress: d.members.PeerAddress,
			PeerListen: cfg.PeerListen, Referee: cfg.Referee, DataDir: cfg.DataDir, Spaces: d.disks.Spaces, Certs: cfg.CertFiles(),
			Outcomes: &d.metrics.Databases, Replicated: d.monitor.Replicated,
		},
	})
}

// isNode reports whether the daemon belongs to a cluster, or may.
func (d *daemon) isNode() bool {
	cluster, err := d.store.LoadCluster()
	return cluster != nil || err != nil
}

// serveMember runs one incarnation of this node in its cluster.
func (d *daemon) serveMember(ctx context.Context, cluster *store.Cluster) error {
	freePort := d.reporter.AnswerWhileStarting(ctx)
	pg, err := d.monitor.Verify(ctx, cluster)
	freePort()
	if err != nil {
		return err
	}
	if err := d.databases.Load(ctx); err != nil {
		return err
	}
	if err := d.store.Bootstrap(cluster); err != nil {
		return err
	}
	incarnation, err := d.store.NextIncarnation()
	if err != nil {
		return err
	}
	replication := d.logrepConfig()
	replication.Catalog = nodestate.NewCatalog()
	restored, err := d.engine.Restore(ctx, engine.Startup{
		Nodes: cluster.Members(), Incarnation: incarnation, MaxPrepared: pg.MaxPrepared, MaxSenders: pg.MaxSenders, Logrep: replication,
		FindPrepared: d.databases.FindPrepared,
	})
	if err != nil {
		return err
	}
	d.quorum.CheckAtStart(ctx, restored.Status())
	err = d.runParts(ctx, cluster, restored, pg.Outdated)
	if d.engine.Stopping() {
		d.monitor.NoteEnd(context.WithoutCancel(ctx))
		d.notePositions(context.WithoutCancel(ctx))
	}
	return err
}

// notePositions saves those of the sequences. If the databases cannot be listed, the file stays as it is.
func (d *daemon) notePositions(ctx context.Context) {
	listing, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	others, err := d.databases.List(listing)
	if err != nil {
		d.log.Warn("could not save the positions of the sequences", logkey.Error, err)
		return
	}
	ids := []mtm.DatabaseID{mtm.HomeDatabase}
	for _, other := range others {
		ids = append(ids, other.ID)
	}
	d.reinit.NoteEnd(ctx, ids, d.databases.Connect)
}

// runParts starts everything that makes up a member, and waits for all of it. outdated: the schema mtm needs an upgrade.
func (d *daemon) runParts(ctx context.Context, cluster *store.Cluster, restored *engine.Restored, outdated bool) error {
	var ( // they need the member's queue, and are set before anything runs
		roster *membership.Roster
		marks  *pgmonitor.Marks
	)
	links := engine.Links{
		Gateway:  d.gateway,
		NewQueue: func(sink dmq.Sink) (*dmq.Queue, error) { return d.newQueue(cluster, sink) },
		PeerUp:   func(id mtm.NodeID) { roster.Wake(id); marks.Wake() },
		PeerDown: func() { marks.Wake() },
		Status: func(s coordinator.Status) {
			d.home.reserve.Changed(s)
			d.home.publisher.Changed(s)
			d.others.changed(s)
		},
		Changed:  func() { d.home.relay.Look(); marks.Wake() },
		Recovers: d.others.recovers,
		Describe: d.databases.Describe,
	}
	if outdated {
		links.Upgrade = d.monitor.UpgradeSchema
	}
	member, err := d.engine.Attach(restored, links)
	if err != nil {
		return err
	}
	d.reporter.Attach(member.Queue)
	d.ahead.Attach(member.Queue)
	roster, marks = d.members.Attach(cluster, member.Queue), pgmonitor.NewMarks(d.journal, member.Queue.Stats, d.log)
	g, ctx := errgroup.WithContext(ctx)
	for _, run := range slices.Concat(
		member.Parts(),
		d.members.Parts(),
		[]func(context.Context) error{
			func(ctx context.Context) error { return d.room.Run(ctx, member.StayAway) },
			func(ctx context.Context) error { return restored.ConfirmPresumed(ctx, d.home.admin.OutcomeElsewhere) },
			func(ctx context.Context) error { return d.databases.RunWatcher(ctx, member.Capture) },
			func(ctx context.Context) error { return d.feeds.Run(ctx, outdated) },
		},
		[]func(context.Context) error{d.guard.Job("the scrub", d.scrub.Run), d.guard.Job("the delivery of mtmctl config", d.pgConfig.Run)},
		[]func(context.Context) error{d.guard.Job("the check of storage errors", d.storage.Run), d.guard.Job("the quarantine", d.quarantine.Run)},
		[]func(context.Context) error{d.drain.Run, d.quorum.Run, func(ctx context.Context) error { return governThreads(ctx, d.journal.Waited) }},
		d.monitor.Parts(pgmonitor.Hooks{
			Capture: member.Capture, Stuck: member.Stuck, Reconnected: member.Finisher.Check, AbortAll: d.gateway.EndAll,
			Check: restored.CheckUsers, Suspend: member.Suspend, Resume: func() { d.revival.Tell(); member.Resume() },
			Logins: func(failing bool) { d.engine.Post(coordinator.LoginsTested{Failing: failing}) },
		}, d.guard),
		[]func(context.Context) error{
			marks.Run, d.locks.Run, d.home.reserve.Run, d.home.indexes.Run, d.settings.Run, d.router.Run, d.others.run,
			d.databases.RunSweeper, d.databases.RunYielder,
		},
		d.home.parts(),
	) {
		g.Go(func() error { return run(ctx) })
	}
	_, _ = sd.SdNotify(false, sd.SdNotifyReady)
	if err = g.Wait(); errors.Is(err, dmq.ErrOlder) {
		return d.monitor.MarkOutdated()
	}
	return err
}

func (d *daemon) logrepConfig() logrep.Config {
	return logrep.Config{
		DSN: d.cfg.Postgres, Node: d.cfg.NodeID, Spills: logrepSpills{d.journal.Spills()}, Log: d.log,
		MaxWorkers: d.cfg.MaxWorkers, Proves: d.tokens.proves, Ending: d.pg.End,
		Revival: &d.revival, Follow: d.ahead.Send, RowLocks: d.settings.ClusterLocks, ReportOnce: d.incidents.Once, Databases: d.databases,
		Stamps: d.monitor,
		Diverged: func(database mtm.DatabaseID, text string) {
			d.metrics.Incident.Inc()
			d.incidents.RecordReplay(database, text)
		},
	}
}

// logrepSpills gives the journal's spill files the shape that logrep declares.
type logrepSpills struct{ *journal.Spills }

func (s logrepSpills) Create() (payload.SpillWriter, error) { return s.Spills.Create() }

func (d *daemon) refereeConfig() (referee.ClientConfig, error) {
	tls, err := cert.ClientConfig(d.cfg.CertFiles(), referee.Name)
	return referee.ClientConfig{
		Cluster: d.cfg.Cluster, Addr: d.cfg.Referee, TLS: tls, Logger: d.log,
		Answer: func(a mtm.RefereeAnswer) { d.engine.Post(coordinator.RefereeSaid{Answer: a}) },
	}, err
}

// register adds the services of the peer port, besides that of the queue.
func (d *daemon) register(s *grpc.Server) {
	guarded := d.guard.Services(s)
	databases.Route(s, d.home.services, d.others.services)
	d.reporter.Register(guarded)
	d.reinit.Register(s, d.store, d.engine.Status, d.members)
	membership.RegisterRemoval(s, membership.RemovalConfig{NodeID: d.cfg.NodeID, Core: d.engine, Store: d.store, Connect: d.pg.Connect, Forget: d.reinit.ForgetCluster, Log: d.log})
	d.locks.Register(guarded)
	d.rowPeers.Register(s)
	d.drain.Register(s)
	d.quorum.Register(s)
	d.settings.Register(s)
	d.pgConfig.Register(guarded)
	d.router.Register(s)
	d.feeds.Register(s)
	d.scrub.Register(guarded)
}
