package recovery

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/internal/base/pgpool"
	"mtm/logrep/internal/catalog"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/slots"
)

// Estate is what an earlier life of the node's daemon left in PostgreSQL.
type Estate struct {
	Recovered uint64    // the highest At of Recoverer.Apply that is committed; 0: there never was one
	Prepared  []mtm.GID // under gids of mtm, of all origins, oldest first
	SlotMade  bool      // the slot of Capture was missing
	SlotError error     // and could not be made

	Elsewhere map[mtm.GID]mtm.DatabaseID // those of Prepared that are not in the home database
}

// Inherit finds that out. It first ends the sessions that an earlier process left behind, and waits for them: one of them could still be
// preparing or committing something. It ends, too, what users prepared and an earlier process has not ended, or never announced. So call it
// before Applier, Finisher and Recoverer run, with their Catalog. Sessions of a gateway are not its business.
func Inherit(ctx context.Context, cfg postgres.Config) (e Estate, err error) {
	cfg = cfg.WithDefaults()
	conn, err := cfg.Connect(ctx, pgpool.Question, nil)
	if err != nil {
		return e, err
	}
	defer postgres.CloseConn(conn)
	if err := cfg.EndOwnSessions(ctx, conn, "application_name IN ($1, $2, $3)", postgres.AppRecover, postgres.AppApply, postgres.AppFinish); err != nil {
		return e, err
	}
	// The origin is taken for a moment, so that it has its place in PostgreSQL's memory before the workers take theirs.
	if err := postgres.SetOrigin(ctx, conn, cfg.RecoverOrigin); err != nil {
		return e, err
	}
	if _, err := postgres.Query(ctx, conn, "SELECT pg_replication_origin_session_reset()"); err != nil {
		return e, err
	}
	if e.Recovered, err = position(ctx, conn); err != nil {
		return e, err
	}
	if err := settle(ctx, cfg, conn, e.Recovered); err != nil {
		return e, err
	}
	e.SlotMade, e.SlotError = slots.Ensure(ctx, conn, cfg.Slot)
	if err := startUser(ctx, conn, cfg.Catalog); err != nil {
		return e, err
	}
	if e.Prepared, err = postgres.ListPrepared(ctx, conn); err != nil {
		return e, err
	}
	err = eachWithPrepared(ctx, cfg, conn, func(id mtm.DatabaseID, conn *pgconn.PgConn) error { return e.inherit(ctx, conn, id, cfg.Catalog) })
	return e, err
}

// inherit adds what another database holds.
func (e *Estate) inherit(ctx context.Context, conn *pgconn.PgConn, id mtm.DatabaseID, catalog *catalog.Catalog) error {
	if err := startUser(ctx, conn, catalog); err != nil {
		return err
	}
	prepared, err := postgres.ListPrepared(ctx, conn)
	for _, gid := range prepared {
		if e.Elsewhere == nil {
			e.Elsewhere = map[mtm.GID]mtm.DatabaseID{}
		}
		e.Prepared, e.Elsewhere[gid] = append(e.Prepared, gid), id
	}
	return err
}

// startUser brings in order what an earlier process left: what was ordered is carried out, what was never announced is
// rolled back. Nothing may be preparing meanwhile, but sessions of the gateway, which nobody waits for any more.
func startUser(ctx context.Context, conn *pgconn.PgConn, catalog *catalog.Catalog) error {
	there, err := postgres.HasUserTable(ctx, conn)
	if err != nil || !there {
		return err
	}
	if err := postgres.CarryOut(ctx, conn, catalog); err != nil {
		return err
	}
	rows, err := postgres.Query(ctx, conn, "SELECT x.gid FROM pg_catalog.pg_prepared_xacts x WHERE x.database = pg_catalog.current_database() "+
		"AND x.gid ~ '^mtm-.*-user$' AND NOT EXISTS (SELECT FROM mtm.prepared p WHERE p.gid = x.gid)")
	if err != nil {
		return fmt.Errorf("list users' prepared transactions: %w", err)
	}
	for _, row := range rows {
		gid, ours := mtm.ParseUserName(string(row[0]))
		if !ours {
			continue
		}
		pending, err := postgres.IsPrepared(ctx, conn, gid)
		if err == nil && !pending {
			err = postgres.EndUser(ctx, conn, string(row[0]), false)
		}
		if err != nil {
			return fmt.Errorf("finish users' prepared transactions: %w", err)
		}
	}
	found, err := postgres.ListPrepared(ctx, conn)
	for _, gid := range found {
		catalog.Announces(gid) // it may
	}
	return err
}
