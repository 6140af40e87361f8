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
	backlogBytes = 1 << 20               // of WAL left to read, from which large applies wait: some 50 ms of the walsender's work
	backlogEvery = 20 * time.Millisecond // between two measurements
	backlogIdle  = time.Second           // without a large apply: measuring ends. Also the pause after a failure
)

// behindSQL gives a row if one of the walsenders $1 has more than $2 bytes left, and says whether half as many are not flushed. Those count
// too, or a writer would get far ahead during a slow sync. It reads no table.
const behindSQL = `SELECT pg_current_wal_insert_lsn() - pg_current_wal_flush_lsn() > $2::int8 / 2
	FROM pg_stat_get_wal_senders() WHERE pid = ANY ($1::int4[]) AND pg_current_wal_insert_lsn() - sent_lsn > $2::int8`

// watchBacklog tells large applies whether the walsender is behind, until ctx ends. It has a connection only while there are any.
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

// measureBacklog measures until nobody has asked for backlogIdle. What is not known counts as not behind.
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

// noteBacklog says whether waiting for the walsender would serve this node's commits. During a rest there are none.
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
	if len(rows) > 0 && string(rows[0][0]) == "t" { // or writer and walsender would both wait for the WAL writer's next round
		return postgres.Run(ctx, conn, postgres.FlushWAL)
	}
	return err
}

// awaitedSenders is an array of the home's walsender, and those of the followers for which a commit waits.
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
