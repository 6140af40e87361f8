package engine

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm"
	"mtm/internal/base/pgpool"
	"mtm/internal/base/retry"
	"mtm/internal/node/localpg"
)

// Only the cluster's main database has a permanent replication slot. Any other database is decoded on demand, from a copy of that slot, and so must
// first read the WAL from its restart_lsn, which one open transaction can hold back without bound. PostgreSQL has no way to begin later. So while
// that position is far behind, the decoding of recently written databases is kept running, and their next commit is spared that read.

const (
	// warmFor is how long after a database's last commit through this node its logical decoding may be kept running, so that its next commit need
	// not wait for old WAL to be read.
	warmFor   = time.Hour
	warmEvery = time.Second
)

// slotLagSQL returns whether idle databases should keep being decoded, because starting anew from the slot's restart_lsn would take over about 0.1 s.
// It also returns whether that must stop, because a command such as ALTER DATABASE … SET TABLESPACE waits for their sessions to end.
const slotLagSQL = `WITH slot AS (SELECT * FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT ` + mtm.UsersSlot + `)
	SELECT far, far AND EXISTS (SELECT FROM pg_locks WHERE locktype = 'object' AND classid = 'pg_database'::regclass
		AND mode IN ('ShareLock', 'AccessExclusiveLock') AND objid IN (SELECT datoid FROM slot WHERE temporary))
	FROM (SELECT EXISTS (SELECT FROM slot WHERE NOT temporary AND pg_current_wal_lsn() - restart_lsn > 4 * 1024 * 1024)) f (far)`

var taskWarm = retry.Task{Failure: "could not read the position of the replication slot", Hint: retry.SeePostgres, Level: slog.LevelDebug}

// keepWarm keeps decoding recently written databases, which would stop when idle, while the slot's restart_lsn is far behind. Their next commit would
// otherwise wait for decoding to reread the WAL from there. keepWarm runs until ctx ends.
func (o *others) keepWarm(ctx context.Context, connect localpg.ConnectFunc, log *slog.Logger) error {
	pg := pgpool.Keep(func(ctx context.Context) (*pgx.Conn, error) { return connect(ctx, pgpool.Warm) }, "", driverLinger)
	defer pg.Close()
	return retry.Every(ctx, warmEvery, func() {
		if len(o.committedLately()) == 0 {
			return
		}
		limited, cancel := context.WithTimeout(ctx, questionLimit)
		defer cancel()
		var far, inTheWay bool
		if err := pg.Use(limited, func(conn *pgx.Conn) error { return conn.QueryRow(limited, slotLagSQL).Scan(&far, &inTheWay) }); err != nil {
			taskWarm.Failed(log, err)
		}
		// Mark each database's decoding as just used (Warm), so that it keeps running, unless it blocks a command. The least recently used is stopped
		// first when too many are idle, so go from oldest to newest.
		for _, d := range slices.Backward(o.committedLately()) {
			if inTheWay {
				d.capturing.StopIfUnused()
			} else if far {
				d.capturing.Warm()
			}
		}
	})
}

// committedLately returns the databases whose logical decoding is worth keeping running while idle: those in which a client of this node has committed
// within warmFor. It returns at most spareDrivers, the most recent first.
func (o *others) committedLately() []*drivers {
	o.mu.Lock()
	defer o.mu.Unlock()
	all := slices.DeleteFunc(slices.Collect(maps.Values(o.drivers)), func(d *drivers) bool { return time.Since(d.committed) > warmFor })
	slices.SortFunc(all, func(a, b *drivers) int { return b.committed.Compare(a.committed) })
	return all[:min(len(all), spareDrivers)]
}

// stopKeepingWarm forgets that d's database was recently written, so that its logical decoding is no longer kept running just to make its next
// commit start faster (keepWarm). That next commit turns this on again.
func (o *others) stopKeepingWarm(d *drivers) {
	o.mu.Lock()
	defer o.mu.Unlock()
	d.committed = time.Time{}
}
