package indexbuild

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/daemon/demand"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/internal/process/retry"
)

var taskSweep = retry.Task{
	Failure: "could not drop the indexes that a concurrent build has left", Level: slog.LevelDebug,
	Hint: retry.SeePostgres,
}

const (
	// sweepInterval is the least time between two sweeps of a node that serves. Each opens a session.
	sweepInterval = 2 * time.Second
	// sweepDelay is the longest that a sweep waits for a pause in DDL, so that an installer does not cause one login after another. Outside the
	// main database, Run ends demand.Brief after the call that preceded the DDL, and must have swept by then.
	sweepDelay, othersSweepDelay = 30 * time.Second, demand.Brief - sweepInterval
	// sweepLockTimeoutMs bounds the wait for a transaction that uses the table, so that other tables get their turn.
	sweepLockTimeoutMs = 5000
	// recoveryLockTimeoutMs is that bound while the node recovers: recovery queues behind the drop.
	recoveryLockTimeoutMs = 50
)

var errInUse = errors.New("a build or a drop is under way on the table")

// Run drops the hidden indexes that no call keeps, until ctx ends. It looks at startup, after each call, and when DDL pauses, since that may have
// hidden one.
func (svc *Service) Run(ctx context.Context) error {
	changed := svc.cfg.Core.WatchCatalog()
	var last, firstDDL, lastDDL time.Time // the two of DDL are zero if a sweep has followed it
	delay := sweepDelay
	if svc.cfg.Database != mtm.HomeDatabase {
		delay = othersSweepDelay
	}
	svc.setDirty(true)
	for period := pollInterval; retry.Pause(ctx, period) == nil; {
		recovering, st := svc.recovering(), svc.cfg.Core.Status()
		if period = pollInterval; st != nil && st.Status == mtm.StatusOnline {
			period = sweepInterval / 4
		}
		if changed() {
			lastDDL = time.Now()
			firstDDL = cmp.Or(firstDDL, lastDDL)
		}
		if !recovering && (st == nil || st.Status != mtm.StatusOnline || time.Since(last) < sweepInterval) {
			continue
		}
		due := !lastDDL.IsZero() && (recovering || time.Since(lastDDL) >= sweepInterval || time.Since(firstDDL) >= delay)
		if dirty := svc.setDirty(false); !due && !dirty {
			continue
		}
		firstDDL, lastDDL = time.Time{}, time.Time{}
		if err := svc.sweep(ctx, recovering); err != nil {
			if pg, _ := errors.AsType[*pgconn.PgError](err); errors.Is(err, errInUse) || pg != nil && pg.Code == pgpool.CodeLockTimeout {
				svc.cfg.Log.Debug("hidden indexes are not dropped yet", logkey.Error, err)
			} else {
				taskSweep.Failed(svc.cfg.Log, err)
			}
			svc.setDirty(true)
		}
		last = time.Now()
	}
	return ctx.Err()
}

func (svc *Service) setDirty(dirty bool) (was bool) {
	svc.mu.Lock()
	defer svc.mu.Unlock()
	was, svc.dirty = svc.dirty, dirty
	return was
}

func (svc *Service) isKept(id string) bool {
	svc.mu.Lock()
	defer svc.mu.Unlock()
	return svc.kept[id] > 0
}

// leftover is a row of mtm.hidden_indexes.
type leftover struct {
	OID             uint32
	Name, ID, Table string
}

// sweep fails if an index is left that no call keeps.
func (svc *Service) sweep(ctx context.Context, recovering bool) error {
	timeout := int64(sweepLockTimeoutMs)
	if recovering {
		timeout = recoveryLockTimeoutMs
	}
	conn, err := svc.connect(ctx, pgpool.IndexSweep, timeout)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	var upgraded bool // an older schema has no hidden indexes
	if err := conn.QueryRow(ctx, "SELECT to_regproc('mtm.hidden_indexes') IS NOT NULL").Scan(&upgraded); err != nil || !upgraded {
		return err
	}
	rows, _ := conn.Query(ctx, "SELECT index::oid, name, id, rel::text FROM mtm.hidden_indexes()")
	leftovers, err := pgx.CollectRows(rows, pgx.RowToStructByPos[leftover])
	for _, l := range leftovers {
		err = errors.Join(err, svc.dropLeftover(ctx, conn, l, recovering))
	}
	return err
}

func (svc *Service) dropLeftover(ctx context.Context, conn *pgx.Conn, l leftover, recovering bool) error {
	release, _ := svc.tryTable(l.Table)
	if release != nil {
		defer release()
	}
	drop := "DROP INDEX CONCURRENTLY IF EXISTS "
	switch {
	case svc.isKept(l.ID):
		return nil
	case release == nil:
		return errInUse
	case recovering:
		if _, err := conn.Exec(ctx, "SELECT mtm.disable_hidden_index($1)", l.OID); err != nil {
			return err
		}
		drop = "DROP INDEX IF EXISTS "
	}
	_, err := conn.Exec(ctx, drop+l.Name)
	return err
}
