package applymissed

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/logrep"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/nodestate"
	"mtm/logrep/slots"
)

// Estate is what the daemon finds in PostgreSQL at startup and resumes from, such as prepared transactions, and how far the node had caught up.
type Estate struct {
	// Recovered is the position of the last missed transaction that this node has committed while catching up, or 0 if there is none.
	Recovered uint64
	Prepared  []mtm.GID // Prepared lists the transactions of all origins that are prepared under mtm's GIDs, oldest first within each database.
	SlotMade  bool      // SlotMade is set if Capture's replication slot was missing at startup.
	SlotError error     // SlotError is why the missing slot could not be created, or nil.

	Elsewhere map[mtm.GID]mtm.DatabaseID // Elsewhere maps each transaction in Prepared that is outside the main database to its database.
}

// Inherit cleans up after the daemon's previous process, and returns the startup state. It first terminates that process's apply, finish and
// recovery sessions and waits for them, because one could still be preparing or committing. Gateway sessions are left alone. It also ends users'
// prepared transactions whose outcome was decided, or which were never recorded in mtm.prepared. Call Inherit before Applier, Finisher and Recoverer
// run, with the Catalog that they share.
func Inherit(ctx context.Context, cfg logrep.Config) (e Estate, err error) {
	cfg = cfg.WithDefaults()
	conn, err := cfg.Connect(ctx, pgpool.Question, nil)
	if err != nil {
		return e, err
	}
	defer postgres.CloseConn(conn)
	if err := cfg.EndOwnSessions(ctx, conn, "application_name IN ($1, $2, $3)", postgres.AppRecover, postgres.AppApply, postgres.AppFinish); err != nil {
		return e, err
	}
	// Take recovery's replication origins briefly, so that they get their slots in shared memory before the apply workers can use them all.
	for _, origin := range []string{cfg.RecoverOrigin, cfg.OthersOrigin()} {
		if err = postgres.SetOrigin(ctx, conn, origin); err == nil {
			err = releaseOrigin(ctx, conn)
		}
		// An earlier release may have used them all. The node needs the second only to recover outside the main database.
		if err != nil && (origin == cfg.RecoverOrigin || !postgres.NoOriginLeft(err)) {
			return e, err
		}
	}
	if e.Recovered, err = position(ctx, conn); err != nil {
		return e, err
	}
	if err := settle(ctx, cfg, conn, e.Recovered); err != nil {
		return e, err
	}
	e.SlotMade, e.SlotError = slots.Ensure(ctx, conn, cfg.Slot)
	if err := resolveUserTransactions(ctx, conn, cfg.Catalog); err != nil {
		return e, err
	}
	if e.Prepared, err = postgres.ListPrepared(ctx, conn); err != nil {
		return e, err
	}
	err = eachWithPrepared(ctx, cfg, conn, func(id mtm.DatabaseID, conn *pgconn.PgConn) error { return e.inherit(ctx, conn, id, cfg.Catalog) })
	return e, err
}

// inherit does the startup cleanup in the replicated database id, which is not the cluster's main one. It commits or rolls back the clients' own
// two-phase transactions that were decided or never recorded, and adds the transactions that mtm has left prepared there to the startup state e.
func (e *Estate) inherit(ctx context.Context, conn *pgconn.PgConn, id mtm.DatabaseID, catalog *nodestate.Catalog) error {
	if err := resolveUserTransactions(ctx, conn, catalog); err != nil {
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

// resolveUserTransactions cleans up the clients' own two-phase transactions that the daemon's previous process left prepared. It finishes those whose
// outcome the table mtm.prepared records, and rolls back those that were never recorded there. No session may be preparing meanwhile, except leftover
// client sessions of that process, whose results can no longer reach a client.
func resolveUserTransactions(ctx context.Context, conn *pgconn.PgConn, catalog *nodestate.Catalog) error {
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
		// gid may have written to mtm.prepared, the table of clients' own two-phase transactions. Have that table checked when gid ends, so that a
		// client's transaction is then finished if the client has decided it, or rolled back if it is not listed.
		catalog.Announces(gid)
	}
	return err
}
