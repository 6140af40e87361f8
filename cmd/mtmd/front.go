package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"path/filepath"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/admin/movein"
	"mtm/daemon/admission"
	"mtm/daemon/config"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/logrep/conninfo"
	"mtm/sql/gateway"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/hba"
)

// newGateway makes the server that clients connect to. It stands before the PostgreSQL of setting postgres.
func (d *daemon) newGateway() (*gateway.Server, error) {
	pg, err := pgconn.ParseConfig(d.cfg.Postgres)
	if err != nil {
		return nil, fmt.Errorf("setting postgres: %w", conninfo.Hide(err))
	}
	onDemand := anyTLS(pg)
	cfg := gateway.Config{
		Listen: []string{d.cfg.Listen}, Backend: backendAddress(pg), Database: pgpool.DatabaseOf(pg), DatabaseConfig: d.frontConfig(d.home),
		Databases: d.others, Excluded: d.settings.Excluded, Founder: d.home.admin, Node: d.cfg.NodeID,
		Access: func() hba.Access {
			access := d.admission.Access()
			access.BackendTLS = onDemand
			return access
		},
		TrustRemote: d.cfg.TrustRemote, Defaults: d.sessionDefaults, Router: d.router, Feeds: d.feeds.Admit,
		RetryAutocommit: d.cfg.RetryAuto, AwaitWinner: d.locks.ObserveWinners(d.home.admin.AwaitWinner), Readers: d.engine.Readers(), Pacer: d.engine.Pacer,
		ClusterLocks: d.settings.ClusterLocks, WatchSettings: d.pgConfig.Watch, Token: d.tokens.give, Cancel: d.engine.CancelSession, Ending: d.pg.End,
		Previous: gateway.Previous{Deals: d.engine.KnowHeads},
	}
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
	return g, nil
}

// frontConfig connects the sessions of a database to the rest of the daemon.
func (d *daemon) frontConfig(s *served) gateway.DatabaseConfig {
	core := d.engine.In(s.id)
	cfg := gateway.DatabaseConfig{
		Commits: core.Commits(), Audit: core.Audit, LargeObjects: core, Asked: s.publisher.Asked, Channels: s.relay,
		Catalog: core.CatalogState, CatalogLog: d.engine.CatalogLog(),
		Locks: core.Locks(), Reserve: s.reserve.Begin, OldestUser: d.locks.OldestUser(s.id), Rows: core.Rows(), RowPeers: d.rowPeers, Certifier: core.Certifier(),
		Indexes: s.indexes, Reindex: s.admin.ReindexOthers, ReindexFailed: func() { go s.admin.TidyIndexes() }, Analyze: s.statistics.OnOthers,
		Writer: d.router.Writer, Numbers: s.blocks, Teller: s.teller, Heads: s.heads, Log: d.log,
		StorageError: func(err error) {
			d.disks.Suspect(err)
			d.storage.Suspect(s.id, s.connect, s.repair.IndexIsCorrupt, err)
		},
		Quarantined: func(routed bool) *mtm.Error { return d.quarantine.Refusal(s.id, routed) },
		Connect:     func(ctx context.Context) (*pgx.Conn, error) { return s.connect(ctx, pgpool.Gateway) },
	}
	d.locks.Observe(&cfg, s.id)
	return cfg
}

func (d *daemon) sessionDefaults() api.ClusterDefaults {
	now := d.settings.Current()
	return api.ClusterDefaults{Route: string(now.Route()), SequenceMode: now.SequenceMode()}
}

func admissionSettings(cfg config.Config) admission.Settings {
	return admission.Settings{Access: cfg.Access, Files: cfg.ClientTLS}
}

func (d *daemon) gatewayConfig() movein.Gateway {
	rules := d.admission.Settings().Access.Rules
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
