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

// A Capture that starts must read the WAL from where the home's slot would restart, which one open transaction holds back without bound.
// PostgreSQL has no way to begin later. So while that is far, the databases that have committed lately are decoded all the time.

const (
	warmFor   = time.Hour // after a database's last commit through this node
	warmEvery = time.Second
)

// farSQL says whether a start would take more than about a tenth of a second. If so, it also says whether a command waits for all sessions
// of a decoded database to end, as ALTER DATABASE … SET TABLESPACE does.
const farSQL = `WITH slot AS (SELECT * FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT ` + mtm.UsersSlot + `)
	SELECT far, far AND EXISTS (SELECT FROM pg_locks WHERE locktype = 'object' AND classid = 'pg_database'::regclass
		AND mode IN ('ShareLock', 'AccessExclusiveLock') AND objid IN (SELECT datoid FROM slot WHERE temporary))
	FROM (SELECT EXISTS (SELECT FROM slot WHERE NOT temporary AND pg_current_wal_lsn() - restart_lsn > 4 * 1024 * 1024)) f (far)`

var taskWarm = retry.Task{Failure: "could not read the position of the replication slot", Hint: retry.SeePostgres, Level: slog.LevelDebug}

// keepWarm does that until ctx ends.
func (o *others) keepWarm(ctx context.Context, connect localpg.ConnectFunc, log *slog.Logger) error {
	pg := pgpool.Keep(func(ctx context.Context) (*pgx.Conn, error) { return connect(ctx, pgpool.Warm) }, "SET search_path = pg_catalog, pg_temp", driverLinger)
	defer pg.Close()
	return retry.Every(ctx, warmEvery, func() {
		if len(o.committedLately()) == 0 {
			return
		}
		limited, cancel := context.WithTimeout(ctx, questionLimit)
		defer cancel()
		var far, inTheWay bool
		if err := pg.Use(limited, func(conn *pgx.Conn) error { return conn.QueryRow(limited, farSQL).Scan(&far, &inTheWay) }); err != nil {
			taskWarm.Failed(log, err)
		}
		for _, d := range slices.Backward(o.committedLately()) { // the latest is the last to lose its seat
			if inTheWay {
				d.capturing.StopIfUnused()
			} else if far {
				d.capturing.Warm()
			}
		}
	})
}

// committedLately lists as many of those databases as may run unused, the latest first.
func (o *others) committedLately() []*drivers {
	o.mu.Lock()
	defer o.mu.Unlock()
	all := slices.DeleteFunc(slices.Collect(maps.Values(o.drivers)), func(d *drivers) bool { return time.Since(d.committed) > warmFor })
	slices.SortFunc(all, func(a, b *drivers) int { return b.committed.Compare(a.committed) })
	return all[:min(len(all), spareDrivers)]
}

// cool keeps a database from being decoded for that reason, until its next commit.
func (o *others) cool(d *drivers) {
	o.mu.Lock()
	defer o.mu.Unlock()
	d.committed = time.Time{}
}
