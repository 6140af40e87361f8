package pgmonitor

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/admin/overview"
	"mtm/daemon/events"
	"mtm/daemon/localpg"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/sql/schema"
)

// connectKnown connects to a PostgreSQL that is what it was; goneBackError: it is not.
func (mon *Monitor) connectKnown(ctx context.Context, use pgpool.Use) (*pgx.Conn, error) {
	conn, err := mon.cfg.Connect(ctx, use)
	if err != nil {
		return nil, err
	}
	if err := mon.Admit(ctx, conn.PgConn()); err != nil {
		localpg.CloseNow(conn)
		return nil, err
	}
	return conn, nil
}

// meetPostgres waits until PostgreSQL answers, and makes sure that it is the one that the journal belongs to.
func (mon *Monitor) meetPostgres(ctx context.Context, cluster *store.Cluster) (Facts, error) {
	defer mon.outage.set(nil)
	for said := false; ; {
		facts, err := mon.meet(ctx, cluster)
		if err == nil {
			return facts, nil
		}
		if _, hinted := errors.AsType[*goneBackError](err); Unusable(err) && !hinted {
			return facts, fmt.Errorf("setting postgres: %w; if the node's database is lost, %s", err, store.AddAnew)
		}
		if permanent(err) {
			return facts, fmt.Errorf("setting postgres: %w", err)
		}
		mon.outage.set(err)
		if !said {
			mon.cfg.Log.Warn("waiting for PostgreSQL", events.Key, overview.EventPostgres, logkey.Error, err)
			said = true
		}
		select {
		case <-ctx.Done():
			return facts, ctx.Err()
		case <-time.After(localpg.Retry):
		}
	}
}

func (mon *Monitor) meet(ctx context.Context, cluster *store.Cluster) (f Facts, err error) {
	conn, err := mon.cfg.Connect(ctx, pgpool.Start)
	if err != nil {
		return f, err
	}
	defer localpg.CloseNow(conn)
	if f.Facts, err = localpg.FactsOf(ctx, conn); err != nil {
		return f, err
	}
	if f.SystemID != cluster.SystemIdentifier {
		return f, &goneBackError{fmt.Errorf("PostgreSQL (system identifier %s) is not the server that the journal in %s belongs to (%s): "+
			"they must be kept, and restored, together; for a fresh copy on this server, %s", f.SystemID, mon.cfg.DataDir, cluster.SystemIdentifier, store.AddAnew)}
	}
	home, err := mon.checkHome(ctx, conn, cluster)
	if err != nil {
		return f, err
	}
	if f.Outdated, err = schema.Outdated(ctx, conn); err != nil {
		return f, err
	}
	now, _, err := mon.check(ctx, conn)
	if err != nil {
		return f, err
	}
	if mon.checked.set(now, nil); cluster.Home != 0 {
		return f, nil
	}
	cluster.Home = home
	return f, mon.cfg.Store.SaveCluster(cluster)
}

// UpgradeSchema makes one attempt to upgrade the schema mtm in all databases.
func (mon *Monitor) UpgradeSchema(ctx context.Context) error {
	conn, err := mon.connectKnown(ctx, pgpool.Upgrade)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	if err := mon.noteLocalObjects(ctx, conn); err != nil {
		return err
	}
	if err := mon.cfg.UpgradeOthers(ctx); err != nil { // first: only the home is asked whether it is outdated
		return err
	}
	if err := schema.Upgrade(ctx, conn); err != nil {
		return err
	}
	return mon.noteJournal(ctx, conn) // the lookout may have come before the table
}

// permanent reports whether waiting will not help: a wrong password, role or database, or a schema mtm that is not of this cluster, or of a newer mtmd.
func permanent(err error) bool {
	var pg *pgconn.PgError
	var ours *mtm.Error
	back := (*goneBackError)(nil)
	return errors.As(err, &back) || errors.As(err, &ours) || errors.As(err, &pg) && (pg.Code[:2] == "28" || pg.Code == "3D000" || pg.Code == "42501")
}
