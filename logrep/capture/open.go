package capture

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/logrep"
	"mtm/logrep/internal/audit"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
)

// This file is about transactions that a session holds open instead of a PREPARE.

// ExpectOpen says that a session has said mtm.OpenPrefix in gid. WAL is flushed, so that it is decoded at once.
func (c *Capture) ExpectOpen(gid mtm.GID) {
	select {
	case c.push <- struct{}{}:
	default: // the next flush covers it
	}
	c.Expect(gid)
}

// flush flushes WAL whenever that is asked for, by a small commit of its own: what follows the last commit of others would
// lie there for wal_writer_delay. It also answers Audit, which needs the same.
func (s *captureStream) flush(ctx context.Context) error {
	var conn *pgconn.PgConn
	var auditor audit.Auditor
	defer func() {
		if conn != nil {
			postgres.CloseConn(conn)
		}
	}()
	for {
		var requests []auditRequest
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.push:
		case r := <-s.audits:
			requests = s.waitingAudits([]auditRequest{r})
		}
		end, err := s.flushOn(ctx, &conn)
		if err != nil && ctx.Err() == nil { // the session may have been ended while it was idle
			end, err = s.flushOn(ctx, &conn)
		}
		if err != nil && ctx.Err() == nil {
			s.cfg.Log.Warn("could not flush WAL; commits may be delayed until PostgreSQL flushes it", logkey.Err, err)
		}
		for _, r := range requests {
			r(ctx, &auditing{stream: s, conn: conn, auditor: &auditor, end: end}, err)
		}
	}
}

// flushStatement is postgres.FlushWAL, prepared.
const flushStatement = "mtm_flush"

// flushOn flushes WAL and gives its end. It connects if *conn is nil, and leaves it nil after an error.
func (c *Capture) flushOn(ctx context.Context, conn **pgconn.PgConn) (end mtm.LSN, err error) {
	if *conn == nil {
		settings := map[string]string{"synchronous_commit": "local", "lock_timeout": postgres.Milliseconds(c.limits.lock)}
		if *conn, err = c.cfg.Connect(ctx, pgpool.CaptureFlush, settings); err != nil {
			return 0, err
		}
		if err = wal.Prepare(ctx, *conn); err == nil {
			_, err = (*conn).Prepare(ctx, flushStatement, postgres.FlushWAL, nil)
		}
	}
	if err == nil {
		flushed := (*conn).ExecPrepared(ctx, flushStatement, nil, nil, nil).Read()
		if err = flushed.Err; err == nil {
			end, err = postgres.ParseLSN(flushed.Rows[0][0])
		}
	}
	if err != nil {
		postgres.CloseConn(*conn)
		*conn = nil
	}
	return end, err
}

// Committed finds out whether PostgreSQL has committed a transaction that a session held open. It ends that session if it
// is still there, and waits until nothing of the transaction can happen any more.
func Committed(ctx context.Context, cfg logrep.Config, xid uint64) (bool, error) {
	cfg = cfg.WithDefaults()
	conn, err := cfg.Connect(ctx, pgpool.Settle, nil)
	if err != nil {
		return false, err
	}
	defer postgres.CloseConn(conn)
	id := strconv.FormatUint(xid, 10)
	for n := 1; ; n++ {
		rows, err := postgres.Query(ctx, conn, "SELECT pg_xact_status($1::text::xid8)", id)
		if err != nil || len(rows) != 1 {
			return false, fmt.Errorf("read the status of transaction %s: %w", id, err)
		}
		switch status := string(rows[0][0]); status {
		case "committed":
			return true, nil
		case "aborted":
			return false, nil
		case "in progress":
		default:
			return false, fmt.Errorf("PostgreSQL no longer has the commit status of transaction %s", id)
		}
		if _, err := postgres.Query(ctx, conn, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_xid = $1::text::xid8::xid", id); err != nil {
			return false, err
		}
		if err := await.Sleep(ctx, min(time.Duration(n)*time.Millisecond, 50*time.Millisecond)); err != nil {
			return false, err
		}
	}
}
