package capture

import (
	"context"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/postgres"
)

const (
	// backlogBytes is how much WAL the walsender may have left to decode before large transactions are paused, so that local commits need not wait
	// long behind them. It is some 50 ms of the walsender's work.
	backlogBytes = 1 << 20
	// backlogEvery is the time between two measurements of the walsender's backlog.
	backlogEvery = 20 * time.Millisecond
	// backlogIdle is how long the walsender's lag is still measured after the last request for it. A worker that applies another node's large
	// transaction makes such requests, in order to pause while decoding is behind. backlogIdle is also the pause after a failed measurement.
	backlogIdle = time.Second
)

// behindSQL returns a row if one of the walsenders $1 has more than $2 bytes of WAL left to read. The row says whether more than half of $2
// bytes are unflushed. Unflushed WAL counts as backlog, or a writer would get far ahead during a slow sync. The query reads no table.
const behindSQL = `SELECT pg_current_wal_insert_lsn() - pg_current_wal_flush_lsn() > $2::int8 / 2
	FROM pg_stat_get_wal_senders() WHERE pid = ANY ($1::int4[]) AND pg_current_wal_insert_lsn() - sent_lsn > $2::int8`

// watchBacklog measures how far the walsender lags behind the WAL, until ctx ends, so that large transactions can pause and let it catch up. It holds
// a connection only while such transactions ask for measurements.
func (c *Capture) watchBacklog(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.cfg.Catalog.Backlog.Wanted():
		}
		if err := c.measureBacklog(ctx); err != nil && ctx.Err() == nil {
			c.cfg.Log.Debug("could not measure how far logical decoding is behind", logkey.Err, err)
			_ = await.Sleep(ctx, backlogIdle)
		}
	}
}

// measureBacklog repeatedly measures how much WAL the walsender has yet to decode, for the workers that apply other nodes' large transactions and
// pause while it is behind. It returns when no worker has asked for backlogIdle. An unknown backlog counts as not behind.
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

// noteBacklog checks once whether the walsender has much WAL left to decode. If it has, the workers that apply other nodes' large transactions should
// pause, since each local commit waits until all earlier WAL is decoded. While reading of the slot is suspended (Capture.Rest), the node has no
// commits, so nothing needs to pause.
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
	// Much of the undecoded WAL is not flushed yet, and the walsender reads only flushed WAL. Flush now instead of waiting for the WAL writer: large
	// remote transactions are paused until decoding catches up, so that their WAL does not delay local commits.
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
