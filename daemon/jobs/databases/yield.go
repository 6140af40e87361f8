package databases

import (
	"context"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/daemon/engine"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/retry"
)

// mtmd's sessions in a database linger for minutes after their last use. Meanwhile they must give way to whoever needs their connections, their WAL
// sender, or the database without sessions.

var taskYield = retry.Task{Failure: "could not look whether mtmd's idle sessions are in the way", Hint: retry.SeePostgres, Level: slog.LevelDebug}

// yieldPause is the least time between two looks, in which the sessions that the first has ended can go.
const yieldPause = 50 * time.Millisecond

// crowdingSQL scans the sessions, slots and locks of the server. A command that needs a database without sessions, such as ALTER DATABASE … SET
// TABLESPACE, locks it and then waits five seconds for them to end. $1 lists mtmd's processes.
const crowdingSQL = `WITH a AS (SELECT pid, datid, backend_type FROM pg_stat_get_activity(NULL))
	SELECT EXISTS (SELECT FROM a JOIN mtm.databases ON datoid = datid WHERE pid = ANY ($1)),
		current_setting('max_connections')::int, (SELECT count(*) FROM a WHERE backend_type = 'client backend'),
		least(current_setting('max_wal_senders')::int - (SELECT count(*) FROM a WHERE backend_type = 'walsender'),
			current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_get_replication_slots())),
		ARRAY(SELECT id FROM mtm.databases JOIN pg_database d ON d.oid = datoid JOIN a ON datid = datoid AND backend_type IN ('client backend', 'walsender')
			GROUP BY id, datoid, datconnlimit HAVING bool_and(pid = ANY ($1)) AND (datconnlimit BETWEEN 0 AND 2 * count(*) OR datoid IN (SELECT objid
				FROM pg_locks WHERE locktype = 'object' AND classid = 'pg_database'::regclass AND mode IN ('ShareLock', 'AccessExclusiveLock'))))`

// crowding is the row of crowdingSQL.
type crowding struct {
	Present        bool // mtmd has a session in one of the databases
	MaxConnections int
	Connections    int
	FreeSenders    int              // each also needs a slot
	Wanted         []mtm.DatabaseID // only mtmd has sessions there, and they take half of its connection limit, or a command has locked it
}

// RunYielder ends those of mtmd's idle sessions that are in somebody's way, until ctx ends. It looks when mtmd has opened one, and every second
// while it has any.
func (r *Registry) RunYielder(ctx context.Context) error {
	var again <-chan time.Time
	for retry.Pause(ctx, yieldPause) == nil {
		select {
		case <-ctx.Done():
		case <-r.visited:
		case <-again:
		}
		var c crowding
		err := r.lookUp(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
			rows, _ := conn.Query(ctx, crowdingSQL, pgpool.OwnProcesses())
			c, err = pgx.CollectOneRow(rows, pgx.RowToStructByPos[crowding])
			return err
		})
		if again = nil; c.Present || err != nil {
			again = time.After(tendEvery)
		}
		if err != nil {
			taskYield.Failed(r.cfg.Log, err)
			continue
		}
		for _, id := range c.Wanted {
			r.endOwnSessions(id)
		}
		r.cfg.Core.ShedDecoding(engine.SpareWALSenders - c.FreeSenders)
		r.Shed(pgpool.KeptFree(c.MaxConnections) - (c.MaxConnections - c.Connections))
	}
	return ctx.Err()
}

// Shed ends about so many of mtmd's idle sessions, first those that no commit needs, and returns how many at least.
func (r *Registry) Shed(sessions int) (ended int) {
	if r.Any() {
		ended = pgpool.ShedKept(sessions)
	}
	for ended < sessions {
		n := r.cfg.Core.ShedDecoding(1) + r.cfg.Core.ShedFinishers(1) + r.cfg.ShedServices(1)
		if n == 0 {
			break
		}
		ended += n
	}
	return ended
}

// endOwnSessions ends those that mtmd has in a database and does not use.
func (r *Registry) endOwnSessions(id mtm.DatabaseID) {
	r.cfg.Core.In(id).Vacate()
	r.cfg.Vacate(id)
}
