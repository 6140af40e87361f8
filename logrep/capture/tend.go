package capture

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/slots"
)

// After a restart a slot is decoded again from its restart_lsn, which moves only when a running-xacts record is decoded. PostgreSQL writes one every
// 15 s by the wall clock: if that is set back, none until it is where it was, and a restart an hour later would decode that hour again.

const (
	standstillBytes = 16 << 20         // confirmed WAL that may be decoded again
	standstillFirst = time.Minute      // how long restart_lsn may stand still
	standstillMax   = 32 * time.Minute // the same, when records did not help
	standstillPause = time.Second      // between records; one counts from the beginning of the next transaction on, so the second moves restart_lsn
	standstillTries = 5
)

// standstillSQL gives where slot $1 is decoded again from, and whether that is more than $2 bytes behind for no good reason: a transaction that is
// open, or prepared, since long holds it back rightly.
const standstillSQL = `SELECT restart_lsn::text, (confirmed_flush_lsn - restart_lsn > $2::int8
	AND NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_xid IS NOT NULL AND xact_start < now() - interval '30 s')
	AND NOT EXISTS (SELECT FROM pg_prepared_xacts WHERE prepared < now() - interval '30 s'))::text
	FROM pg_replication_slots WHERE slot_name = $1`

// TendSlot keeps PostgreSQL from keeping, or decoding again, more WAL than need be, until ctx ends; it returns ctx's error.
func (c *Capture) TendSlot(ctx context.Context) error {
	last, tries := "", 1
	for {
		if err := await.Sleep(ctx, mtm.Backoff(standstillFirst, standstillMax, tries)); err != nil {
			return err
		}
		now, moves, err := c.tend(ctx, last)
		if err != nil && ctx.Err() == nil {
			taskTend.FailedAs(c.cfg.Log, slog.LevelInfo, logkey.Err, err)
		} else {
			taskTend.Succeeded(c.cfg.Log)
		}
		last = now
		if tries++; moves {
			tries = 1
		}
	}
}

// tend drops a slot that nobody reads any more, and moves restart_lsn on if it is far behind and still where it was last. It returns where it is now;
// moves: there is nothing to do, or it was done.
func (c *Capture) tend(ctx context.Context, last string) (now string, moves bool, err error) {
	conn, err := c.cfg.Connect(ctx, pgpool.Slot, nil)
	if err != nil {
		return last, true, err
	}
	defer postgres.CloseConn(conn)
	if err := c.dropOther(ctx, conn); err != nil {
		return last, true, err
	}
	for try := 0; ; try++ {
		rows, err := postgres.Query(ctx, conn, standstillSQL, c.slotNow(), strconv.Itoa(standstillBytes))
		if err != nil || len(rows) == 0 {
			return last, true, err
		}
		now = string(rows[0][0])
		if now != last || string(rows[0][1]) != "true" {
			return now, true, nil
		}
		if try == standstillTries {
			return now, false, nil
		}
		if err := errors.Join(writeRunning(ctx, conn), await.Sleep(ctx, standstillPause)); err != nil {
			return now, true, err
		}
	}
}

// writeRunning has PostgreSQL write a running-xacts record. 15 has no function for it, but a checkpoint does it; by a clock that was set back these are late too.
func writeRunning(ctx context.Context, conn *pgconn.PgConn) error {
	if postgres.ServerVersion(conn) >= 16 {
		return postgres.Run(ctx, conn, "SELECT pg_log_standby_snapshot()")
	}
	return postgres.Run(ctx, conn, "CHECKPOINT")
}

// dropOther drops the slot that was replaced by the one that is read, if a crash, or its reader, kept Renew from it.
func (c *Capture) dropOther(ctx context.Context, conn *pgconn.PgConn) error {
	c.slots.Lock()
	defer c.slots.Unlock()
	if c.walsender.Load() == 0 {
		return nil // none was chosen yet
	}
	names := slots.Names(c.cfg.Slot)
	rows, err := postgres.Query(ctx, conn, "SELECT slot_name FROM pg_replication_slots WHERE slot_name IN ($1, $2) AND slot_name <> $3", names[0], names[1], c.slotNow())
	for _, row := range rows {
		err = errors.Join(err, slots.Drop(ctx, conn, string(row[0])))
	}
	return err
}
