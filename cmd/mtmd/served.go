package main

import (
	"context"

	"google.golang.org/grpc"

	ctl "mtm/admin"
	"mtm/daemon/adminserver"
	"mtm/daemon/demand"
	"mtm/daemon/health/repair"
	"mtm/daemon/health/reporting"
	"mtm/daemon/jobs/databases"
	"mtm/daemon/jobs/indexbuild"
	"mtm/daemon/jobs/notifyrelay"
	"mtm/daemon/jobs/seqalloc"
	"mtm/daemon/localpg"
	"mtm/daemon/locking/reserve"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/logrep"
	"mtm/proto/mtmpb"
	"mtm/sql/gateway"
)

// served is the parts of the daemon that work in one replicated database.
type served struct {
	id         mtm.DatabaseID
	connect    localpg.ConnectFunc
	relay      notifyrelay.Relay
	blocks     *seqalloc.Blocks
	heads      *seqalloc.Heads
	teller     *seqalloc.Teller
	reserve    *reserve.Service
	indexes    *indexbuild.Service
	repair     *repair.Service
	statistics *adminserver.Statistics
	admin      *adminserver.Service
	publisher  *reporting.Publisher
	services   databases.Services

	// Those of the home always run. For another database:
	front              *gateway.Database
	sessions, sweeping *demand.Part
}

// newServed makes them. None runs yet.
func (d *daemon) newServed(id mtm.DatabaseID) *served {
	cfg, log, core, connect := d.cfg, d.log, d.engine.In(id), d.databases.Connect(id)
	dial := func(node mtm.NodeID) (*ctl.Conn, error) {
		conn, err := d.members.Dial(node)
		return ctl.In(conn, id), err
	}
	inDatabase := func() logrep.Config {
		config := d.logrepConfig()
		config.Database = id
		return config
	}
	s := &served{id: id, connect: connect, services: databases.Services{}}
	s.relay = notifyrelay.New(notifyrelay.Config{
		NodeID: cfg.NodeID, Database: id, Nodes: d.members, Core: core, Connect: connect, Lost: d.metrics.Unheard, Log: log,
		EndListeners: func(channels []string) int { return d.gateway.EndListeners(s.front, channels) },
	})
	s.blocks = seqalloc.New(seqalloc.Config{Commits: core.Commits(), Connect: connect, Log: log, OnDemand: id != mtm.HomeDatabase})
	s.heads = &seqalloc.Heads{Blocks: s.blocks, Status: core.Status, Fresh: core.Fresh, Dial: dial, Queued: func() bool { return core.Commits().Turns().Queued() }}
	s.teller = seqalloc.NewTeller(s.blocks, func() bool { return d.router.Writer().Leads })
	s.reserve = reserve.New(reserve.Config{NodeID: cfg.NodeID, Dial: dial, Reserve: core.Reserve, Fresh: core.Fresh, Log: log})
	s.indexes = indexbuild.New(indexbuild.Config{NodeID: cfg.NodeID, Database: id, Core: core, Dial: dial, Connect: connect, Log: log})
	s.repair = repair.New(repair.Config{
		NodeID: cfg.NodeID, DataDir: cfg.DataDir, Core: core, Dial: dial, Logrep: inDatabase, Connect: connect, Incidents: d.incidents, Quarantine: d.quarantine,
		Counted: d.metrics.Incident.Inc, Cleared: d.storage.Forget, TidyIndexes: func() { s.admin.TidyIndexes() }, Log: log,
		ChangingCatalog: core.ChangingCatalog,
	})
	peering := adminserver.Peering{Status: core.Status, Fresh: core.Fresh, Dial: dial, Connect: connect}
	s.statistics = &adminserver.Statistics{Peering: peering}
	s.admin = adminserver.New(adminserver.Config{
		NodeID: cfg.NodeID, Database: id, Databases: d.databases, Cluster: cfg.Cluster, Version: version, PeerAdvertise: cfg.PeerAdvertise, Certs: cfg.CertFiles(),
		Core: core, Members: d.members, Report: d.reporter.Report, Settings: d.settings, Notify: s.relay.Receive, Reserve: s.blocks.Reserve,
		LastGID: func(pid int32) mtm.GID { return d.gateway.LastGID(pid) }, Connect: connect, Log: log, Guard: d.guard,
		ServerConfig: func(s grpc.ServiceRegistrar) { d.pgConfig.Register(s) },
	})
	sessions := func() []gateway.OpenSession { return d.gateway.Sessions() }
	cluster := func() *store.Cluster {
		roster, _ := d.members.Roster() // there is one before there is a status to publish
		return roster.Cluster()
	}
	backends := &adminserver.Backends{Peering: peering}
	answer := d.locks.Answering(id, reporting.AnsweringSessions(sessions, backends.Answering(s.admin.Answer)))
	s.publisher = d.reporter.NewPublisher(id, connect, cluster, d.guardAnswers(answer))
	s.publisher.Also = s.blocks.Look
	guarded := d.guard.Services(s.services)
	s.admin.Register(guarded)
	s.reserve.Register(s.services)
	s.indexes.Register(s.services)
	s.repair.Register(guarded)
	s.statistics.Register(guarded)
	backends.Register(guarded)
	mtmpb.RegisterCallsServer(guarded, calls{s.repair.Definitions(), s.heads})
	return s
}

// parts are what sessions need, apart from the sweep of indexes.
func (s *served) parts() []func(context.Context) error {
	return []func(context.Context) error{s.publisher.Run, s.relay.Run, s.blocks.Run, s.teller.Run, s.admin.Run}
}

// calls is the gRPC service Calls. Each part that answers some of its methods is a field.
type calls struct {
	repair.Definitions
	*seqalloc.Heads
}
