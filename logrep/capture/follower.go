package capture

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/postgres"
)

var errNoHome = errors.New("the slot of the main database is not being read yet")

// Follower returns a Capture that decodes the transactions of database id, a replicated database other than the cluster's main (home) one. c must be
// the main database's Capture. The result has no permanent slot to maintain: it reads a temporary copy of c's slot, made by
// pg_copy_logical_replication_slot in database id. Start it with Follow.
func (c *Capture) Follower(id mtm.DatabaseID, sink CaptureSink) *Capture {
	cfg := c.cfg.In(id)
	cfg.Ended, cfg.Follow, cfg.ReportOnce = nil, nil, nil
	f := NewCapture(cfg, sink)
	f.home, f.losses, f.waits = c, c.losses, c.waits
	return f
}

// Follow prepares c to decode a database other than the main (home) one. c will start from a temporary copy of the main database's slot
// (pg_copy_logical_replication_slot), so Follow keeps that slot from advancing past transactions that are prepared from now on. The caller must call
// run, but not while an earlier run is active. run decodes until ctx ends, and then lets the slot advance again.
func (c *Capture) Follow() (run func(context.Context)) {
	release := c.home.others.hold(c)
	c.runs.Add(1)
	return func(ctx context.Context) {
		defer c.runs.Add(-1)
		defer release()
		_ = c.Run(ctx) // Run returns only when ctx ends, so its error needs no handling
	}
}

// Connected waits until the slot is being read, or until needless returns true. It returns ctx's error if ctx ends first. The walsender of an
// earlier run of Follow does not count, because it is about to end.
func (c *Capture) Connected(ctx context.Context, needless func() bool) error {
	return await.Until(ctx, func() bool { return c.runs.Load() <= 1 && c.walsender.Load() != 0 || needless() })
}

// Confirmed returns a WAL position before which this Capture has no more transactions to deliver, so that the slot need not keep earlier ones.
func (c *Capture) Confirmed() mtm.LSN {
	_, confirmed := c.positions()
	return confirmed
}

// copySlot copies the home database's slot to a temporary slot for the walsender of conn, and returns its name. Unlike the creation of a slot,
// copying waits for no transaction.
func (c *Capture) copySlot(ctx context.Context, conn *pgconn.PgConn) (string, error) {
	if c.began = c.home.others.start(); c.began == 0 {
		return "", errNoHome
	}
	since, err := c.cfg.Databases.Since(ctx, c.cfg.Database)
	if err != nil {
		return "", err
	}
	name := fmt.Sprintf("mtm_follower_%d", conn.PID())
	res, err := conn.Exec(ctx, fmt.Sprintf("SELECT lsn FROM pg_copy_logical_replication_slot(%s, %s, true)",
		mtm.QuoteLiteral(slotName(c.home.slotNow())), mtm.QuoteLiteral(name))).ReadAll()
	if err != nil {
		return "", fmt.Errorf("copy the slot of the main database: %w", err)
	}
	copied, err := postgres.ParseLSN(res[0].Rows[0][0])
	if err != nil {
		return "", err
	}
	c.since = since
	c.skipTo(max(since, copied, c.Confirmed()))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.slot = name
	return name, nil
}

// skipTo makes the next replication stream start no earlier than lsn, before which nothing is left to replicate. PostgreSQL sends a transaction that
// was prepared before lsn again at its commit, so skipTo also marks all before lsn as delivered, which makes capture ignore that repeat.
func (c *Capture) skipTo(lsn mtm.LSN) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acked, c.delivered, c.idle, c.resume.at = max(c.acked, lsn), max(c.delivered, lsn), max(c.idle, lsn), max(c.resume.at, lsn)
}
