package capture

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/internal/process/retry"
	"mtm/logrep/internal/postgres"
)

// captureLimits holds the timeouts by which capture detects a replication stream that is stuck, and gives up on it or on a transaction.
type captureLimits struct {
	// tick is the time between two health checks of the replication stream. If a commit has waited for decoding for longer than a tick, the monitor
	// notes the end of the WAL, and aborts the transaction if the stream gets there without delivering it.
	tick time.Duration
	// lock bounds the wait for a lock that decoding needs. The transaction that is being decoded is then refused.
	lock time.Duration
	// frozen bounds how long a walsender may leave status updates unanswered while pg_stat_activity shows it waiting for WAL, a state in which it
	// normally replies at once. After that time the replication stream is restarted.
	frozen time.Duration
	// silence bounds the wait for any message from a walsender. The stream is then restarted.
	silence time.Duration
	// stall is how long the replication stream may make no progress while commits wait to be decoded. After that time, all of those transactions are
	// aborted with a retryable error.
	stall time.Duration
}

var defaultCaptureLimits = captureLimits{
	tick: 500 * time.Millisecond, lock: 5 * time.Second, frozen: 5 * time.Second, silence: 30 * time.Second, stall: time.Minute,
}

// questionLimit bounds one monitoring query, including the time to connect.
const questionLimit = 3 * time.Second

var (
	errSilent = errors.New("the walsender is not responding")

	errPassedOver = mtm.Conflict("The replication slot of this node skipped the transaction: the slot was advanced, " +
		"its stream was restarted, or the session uses one of mtm's replication origins.")
)

// captureMonitor detects a stalled replication stream, and transactions that the stream will never deliver. It measures time in its own ticks
// and not by the clock, because this process may have been suspended itself.
type captureMonitor struct {
	*Capture
	heardBefore, movedBefore uint64
	silent, stalled          time.Duration
}

// run checks the stream at each tick until ctx ends. It opens no connection while the stream is healthy.
func (m *captureMonitor) run(ctx context.Context) {
	for retry.Pause(ctx, m.limits.tick) == nil {
		m.checkSilence(ctx)
		m.checkExpected(ctx)
	}
}

// checkSilence ends a stream whose walsender sends nothing, though each status update asks it for a reply.
func (m *captureMonitor) checkSilence(ctx context.Context) {
	heard, end := m.heard.Load(), m.endStream.Load()
	if heard != m.heardBefore || end == nil || m.resting.Load() != nil {
		m.heardBefore, m.silent = heard, 0
		return
	}
	m.silent += m.limits.tick
	if m.silent >= m.limits.silence || m.silent >= m.limits.frozen && m.receiving.Load() && m.walsenderIdle(ctx) && m.heard.Load() == heard {
		(*end)(fmt.Errorf("%w: process %d has sent nothing for %v", errSilent, m.walsender.Load(), m.silent))
		m.silent = 0
	}
}

// walsenderIdle reports whether the walsender is known to wait for WAL, where it answers at once unless it is frozen.
func (m *captureMonitor) walsenderIdle(ctx context.Context) (idle bool) {
	m.ask(ctx, func(ctx context.Context, conn *pgconn.PgConn) error {
		rows, err := postgres.Query(ctx, conn, "SELECT FROM pg_stat_activity WHERE pid = $1::int4 AND wait_event ILIKE 'WalSenderWaitForWAL'",
			strconv.FormatUint(uint64(m.walsender.Load()), 10))
		idle = len(rows) > 0
		return err
	})
	return idle
}

// ask runs a monitoring query on a new connection. A failure is only logged, since a later tick repeats the query.
func (m *captureMonitor) ask(ctx context.Context, question func(context.Context, *pgconn.PgConn) error) {
	ctx, cancel := context.WithTimeout(ctx, questionLimit)
	defer cancel()
	conn, err := m.cfg.Connect(ctx, pgpool.CaptureMonitor, map[string]string{"lock_timeout": postgres.Milliseconds(questionLimit)})
	if err == nil {
		err = question(ctx, conn)
		postgres.CloseConn(conn)
	}
	if err != nil {
		m.cfg.Log.Debug("could not check the replication stream", logkey.Err, err)
	}
}

// checkExpected aborts the transactions whose commits wait in vain to be decoded from the slot: those that the replication stream has passed without
// sending them, or all of them if the stream has made no progress for too long.
func (m *captureMonitor) checkExpected(ctx context.Context) {
	if moved := m.moved.Load(); moved != m.movedBefore || !m.awaited() {
		m.movedBefore, m.stalled = moved, 0
	} else {
		m.stalled += m.limits.tick
	}
	if m.stalled >= m.limits.stall {
		cause := mtm.Conflict(fmt.Sprintf("Logical decoding on this node has made no progress for %v.", m.limits.stall))
		m.refuseExpected(cause, func(*expectation) bool { return true })
	}
	m.refuseExpected(errPassedOver, func(e *expectation) bool { return e.before != 0 && min(m.idle, m.others.searched()) >= e.before })
	if late := m.lateWithoutPosition(); len(late) > 0 {
		asked := time.Now()
		defer func() { m.stalled += min(time.Since(asked), questionLimit) }() // the ticks pause while PostgreSQL does not answer
		m.ask(ctx, func(ctx context.Context, conn *pgconn.PgConn) (err error) {
			end, err := flushedWAL(ctx, conn)
			for _, e := range late {
				e.before = end
			}
			return err
		})
	}
}

// lateWithoutPosition lists the transactions that have waited to be decoded for over one monitoring interval, and have no WAL position noted yet. The
// caller notes the present end of WAL for each: if the replication stream gets there without sending the transaction, it has skipped it.
func (m *captureMonitor) lateWithoutPosition() (late []*expectation) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, e := range m.expected {
		if e.before == 0 && time.Since(e.since) > m.limits.tick {
			late = append(late, e)
		}
	}
	return late
}

// refuseExpected refuses, with cause, each transaction that waits for decoding and for which lost returns true. lost is called with c.mu held.
func (c *Capture) refuseExpected(cause *mtm.Error, lost func(*expectation) bool) {
	var refused []mtm.GID
	c.mu.Lock()
	for gid, e := range c.expected {
		if lost(e) {
			delete(c.expected, gid)
			if !e.gaveWay {
				refused = append(refused, gid)
			}
		}
	}
	c.mu.Unlock()
	for _, gid := range refused {
		c.cfg.Log.Warn("a transaction was not decoded, and is aborted", logkey.GID, gid.String(), "why", cause.Detail)
		c.sink.Refused(gid, 0, cause)
	}
}
