package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"path/filepath"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/cert"
	"mtm/internal/base/pgpool"
	"mtm/internal/cluster/movein"
	"mtm/internal/cluster/overview"
	"mtm/logrep"
	"mtm/sql/gateway"
)

// newGateway makes the server that clients connect to. It stands before the PostgreSQL of setting postgres.
func (d *daemon) newGateway() (*gateway.Server, error) {
	pg, err := pgconn.ParseConfig(d.cfg.Postgres)
	if err != nil {
		return nil, fmt.Errorf("setting postgres: %w", logrep.HideConnInfo(err))
	}
	cfg := d.frontConfig(d.home)
	cfg.Listen, cfg.Backend, cfg.Database = []string{d.cfg.Listen}, backendAddress(pg), pg.Database
	if pg.TLSConfig != nil && len(pg.Fallbacks) == 0 { // sslmode=require and above; "prefer" uses it only where pg_hba.conf demands it
		cfg.BackendTLS = pg.TLSConfig
	}
	addresses := "setting listen"
	if d.cfg.LeaderListen != "" {
		cfg.LeaderListen, addresses = []string{d.cfg.LeaderListen}, "setting listen or leader_listen"
	}
	g, err := gateway.New(cfg)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", addresses, err)
	}
	home := d.engine.In(mtm.HomeDatabase)
	g.SetFounder(d.home.admin)
	g.SetReaders(d.engine.Readers())
	g.SetPacers(d.engine.Pacer)
	g.SetAudit(home.Audit)
	g.SetLargeObjects(home)
	g.SetDatabases(d.others)
	g.SetFeeds(d.feeds.Admit)
	g.SetExcluded(d.settings.Excluded)
	onDemand := anyTLS(pg)
	g.SetAccess(func() gateway.Access {
		access := d.currentAccess()
		access.BackendTLS = onDemand
		return access
	})
	return g, nil
}

// frontConfig connects the sessions of a database to the rest of the daemon.
func (d *daemon) frontConfig(s *served) gateway.Config {
	core := d.engine.In(s.id)
	cfg := gateway.Config{
		Commits: core.Commits(), TrustRemote: d.cfg.TrustRemote, RetryAutocommit: d.cfg.RetryAuto, Asked: s.publisher.Asked, Token: d.tokens.give,
		Channels: s.relay, Indexes: s.indexes, Numbers: s.blocks, Log: d.log,
		Everywhere: s.admin.ReindexOthers, ReindexFailed: func() { go s.admin.TidyIndexes() }, Ending: d.pg.End,
		Cancel: core.CancelSession, Catalog: core.CatalogState, Certifier: core.Certifier(), ClusterLocks: d.settings.ClusterLocks, Locks: core.Locks(),
		Reserve: s.reserve.Begin, Rows: core.Rows(), SoleLocker: d.soleLock,
		Analyze: s.statistics.OnOthers, Node: d.cfg.NodeID, CatalogLog: d.engine.CatalogLog(),
		Writer: d.router.Writer, Defaults: d.sessionDefaults,
		Router: d.router, AwaitWinner: s.admin.AwaitWinner, StorageError: func(err error) {
			d.disks.Suspect(err)
			d.storage.Suspect(s.connect, s.repair.IndexIsCorrupt, err)
		},
		Connect: func(ctx context.Context) (*pgx.Conn, error) { return s.connect(ctx, pgpool.Gateway) },
	}
	cfg.OldestUser = d.locks.OldestUser(s.id)
	d.locks.Observe(&cfg, s.id)
	return cfg
}

func (d *daemon) sessionDefaults() gateway.ClusterDefaults {
	now := d.settings.Current()
	return gateway.ClusterDefaults{Route: string(now.Route()), SequenceMode: now.SequenceMode()}
}

func (d *daemon) currentAccess() gateway.Access {
	if reloaded := d.access.Load(); reloaded != nil {
		return *reloaded
	}
	return d.cfg.Access
}

func (d *daemon) gatewayConfig() movein.Gateway {
	rules := d.currentAccess().Rules
	return movein.Gateway{Listen: d.cfg.Listen, HasRules: rules != nil, Open: rules.AdmitsAll()}
}

func backendAddress(pg *pgconn.Config) string {
	port := strconv.Itoa(int(pg.Port))
	if filepath.IsAbs(pg.Host) {
		return filepath.Join(pg.Host, ".s.PGSQL."+port)
	}
	return net.JoinHostPort(pg.Host, port)
}

// anyTLS is the TLS configuration for the server of pg; nil: its sslmode allows none, or it is on a Unix socket.
func anyTLS(pg *pgconn.Config) *tls.Config {
	for _, other := range pg.Fallbacks {
		if other.TLSConfig != nil && other.Host == pg.Host {
			return cmp.Or(pg.TLSConfig, other.TLSConfig)
		}
	}
	return pg.TLSConfig
}

// clientCertificates warns before the certificates for clients' connections expire.
func (d *daemon) clientCertificates() []overview.Warning {
	const hint = "Replace the file, and send mtmd SIGHUP."
	access, now := d.currentAccess(), time.Now()
	shown := overview.Certificate{What: "the certificate in client_tls_cert", Hint: hint}
	if access.Certificate != nil {
		shown.End = cert.ChainEnd(access.Certificate, nil)
	}
	authority := overview.Certificate{What: "the last authority in client_tls_ca", End: access.ClientCAsEnd, Hint: hint}
	return append(shown.Warnings(now), authority.Warnings(now)...)
}
