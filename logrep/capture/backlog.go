package capture

import (
	"context"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/base/pgpool"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/logkey"
	"mtm/logrep/internal/postgres"
)

const (
	// backlogBytes is the amount of undecoded WAL at which large applies pause. It is some 50 ms of the walsender's work.
	backlogBytes = 1 << 20
	// backlogEvery is the time between two measurements of the walsender's backlog.
	backlogEvery = 20 * time.Millisecond
	// backlogIdle is how long measuring continues without a large apply. It is also the pause after a failed measurement.
	backlogIdle = time.Second
)

// behindSQL returns a row if one of the walsenders $1 has more than $2 bytes of WAL left to read. The row says whether more than half of $2
// bytes are unflushed. Unflushed WAL counts as backlog, or a writer would get far ahead during a slow sync. The query reads no table.
const behindSQL = `SELECT pg_current_wal_insert_lsn() - pg_current_wal_flush_lsn() > $2::int8 / 2
	FROM pg_stat_get_wal_senders() WHERE pid = ANY ($1::int4[]) AND pg_current_wal_insert_lsn() - sent_lsn > $2::int8`

// watchBacklog reports to large applies whether the walsender is behind, until ctx ends. It holds a connection only while such applies run.
func (c *Capture) watchBacklog(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.cfg.Catalog.Backlog.Wanted():
		}
		if err := c.measureBacklog(ctx); err != nil && ctx.Err() == nil {
			c.cfg.Log.Debug("could not measure how far logical decoding is behind", logkey.Error, err)
			_ = await.Sleep(ctx, backlogIdle)
		}
	}
}

// measureBacklog measures the walsender's backlog until no apply has asked for it for backlogIdle. An unknown backlog counts as not behind.
func (c *Capture) measureBacklog(ctx context.Context) error {
	backlog := &c.cfg.Catalog.Backlog
	defer backlog.SetBehind(false)
	conn, err := c.cfg.Connect(ctx, pgpool.CaptureMonitor, map[string]string{"synchronous_commit": "local"})
	if err != nil {
		return err
	}
	defer postgres.CloseConn(conn)
	for asked := time.Now(); time.Since(asked) < backlogIdle; {
		if err := c.noteBacklog(ctx, conn); err != nil {
			return err
		}
		if err := await.Sleep(ctx, backlogEvery); err != nil {
			return err
		}
		select {
		case <-backlog.Wanted():
			asked = time.Now()
		default:
		}
	}
	return nil
}

// noteBacklog measures the backlog once, and records whether large applies should pause for the sake of this node's commits. While reading of
// the slot is suspended (Capture.Rest), the node has no commits, so nothing needs to pause.
func (c *Capture) noteBacklog(ctx context.Context, conn *pgconn.PgConn) error {
	backlog := &c.cfg.Catalog.Backlog
	if c.resting.Load() != nil {
		backlog.SetBehind(false)
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, questionLimit)
	defer cancel()
	rows, err := postgres.Query(ctx, conn, behindSQL, c.awaitedSenders(), strconv.Itoa(backlogBytes))
	backlog.SetBehind(len(rows) > 0)
	// Flush now, or the writer and the walsender would both wait for the WAL writer's next round.
	if len(rows) > 0 && string(rows[0][0]) == "t" {
		return postgres.Run(ctx, conn, postgres.FlushWAL)
	}
	return err
}

// awaitedSenders returns an SQL array of walsender PIDs: the home database's, and those of other databases in which a commit waits for decoding.
func (c *Capture) awaitedSenders() string {
	pids := strconv.FormatUint(uint64(c.walsender.Load()), 10)
	c.others.mu.Lock()
	defer c.others.mu.Unlock()
	for follower := range c.others.running {
		if follower.awaited() {
			pids += "," + strconv.FormatUint(uint64(follower.walsender.Load()), 10)
		}
	}
	return "{" + pids + "}"
}
