package engine

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

	"mtm/coordinator"
	"mtm/daemon/localpg"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/retry"
)

const (
	// probeLimit is the timeout of the small test write by which the node measures its latency. After it the connection is replaced. So if only
	// that connection's backend is frozen, a new one succeeds before the node has looked slow for long enough to be excluded.
	probeLimit = 2500 * time.Millisecond
	// heavyWAL is the WAL rate, in bytes a second, above which the node counts as doing heavy work, which raises its threshold
	// for being excluded as slow.
	heavyWAL = 4 << 20
)

// probeSetup configures the session whose small test writes measure this node's commit latency. It sets a timeout, and makes each write wait for
// all that a PREPARE TRANSACTION waits for, including a synchronous standby.
const probeSetup = `SET statement_timeout = %d; SELECT pg_catalog.set_config('synchronous_commit', 'local', false)
	WHERE pg_catalog.current_setting('synchronous_commit') OPERATOR(pg_catalog.=) 'off'`

// probeSQL commits one WAL record, and returns its position and whether an apply worker waits for a lock. It reads no table, so it waits for no
// lock itself. $1 lists the backends of mtmd's own connections.
const probeSQL = `SELECT pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_logical_emit_message(true, 'mtm.flush', ''), '0/0')::pg_catalog.float8,
	EXISTS (SELECT FROM pg_catalog.unnest($1::pg_catalog.int4[]) own, pg_catalog.pg_stat_get_activity(own)
		WHERE application_name OPERATOR(pg_catalog.=) 'mtm_apply' AND wait_event_type OPERATOR(pg_catalog.=) 'Lock')`

var taskProbe = retry.Task{Failure: "could not write in PostgreSQL", Hint: retry.SeePostgres, Level: slog.LevelDebug}

// busy reports whether a client's statement is running, other than a wait for its commit. A busy node may be slower before it is excluded.
func (e *Engine) busy() bool { return e.readers.active.Load() > int64(e.gate.committing()) }

// prober measures this node's latency for coordinator.Probe, by a small durable write in PostgreSQL.
type prober struct {
	connect  localpg.ConnectFunc
	post     func(coordinator.Event)
	frozen   func() bool
	busy     func() bool
	userCode func() bool
	failures prometheus.Counter
	log      *slog.Logger
	asked    chan struct{} // asked signals a requested probe. Capacity 1 is enough, since only one is in progress at a time.

	conn   *pgx.Conn
	wal    float64 // wal is the WAL position at the last successful probe.
	probed time.Time
}

func (p *prober) ask() {
	p.post(coordinator.Probing{})
	p.asked <- struct{}{}
}

func (p *prober) run(ctx context.Context) error {
	defer p.disconnect()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-p.asked:
		}
		found, err := p.probe(ctx)
		if err != nil {
			taskProbe.Failed(p.log, err)
			p.failures.Inc()
			p.disconnect()
		} else {
			taskProbe.Succeeded(p.log)
		}
		found.Failed, found.Frozen, found.Busy, found.UserCode = err != nil, p.frozen(), p.busy(), p.userCode()
		p.post(found)
	}
}

func (p *prober) probe(ctx context.Context) (found coordinator.Probed, err error) {
	if p.conn == nil {
		if p.conn, err = p.connect(ctx, pgpool.Probe); err != nil {
			return found, err
		}
		if _, err := p.conn.Exec(ctx, fmt.Sprintf(probeSetup, probeLimit.Milliseconds())); err != nil {
			return found, err
		}
	}
	before, since := p.wal, p.probed
	// A test write that times out loses its connection, and the next one opens a new one. Use the timeout only if a write has succeeded recently.
	// If none has, new connections do not help, and the abandoned sessions would pile up in a server that hangs.
	if time.Since(since) < 3*probeLimit {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, probeLimit)
		defer cancel()
	}
	if err := p.conn.QueryRow(ctx, probeSQL, pgpool.OwnProcesses()).Scan(&p.wal, &found.Blocked); err != nil {
		return found, err
	}
	p.probed = time.Now()
	found.Loaded = p.wal-before > heavyWAL*p.probed.Sub(since).Seconds()
	return found, nil
}

func (p *prober) disconnect() {
	if p.conn != nil {
		localpg.CloseNow(p.conn)
		p.conn = nil
	}
}
