package capture

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/internal/base/pgpool"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/slots"
)

// publicationCheck is how often mtm checks that its publication is intact in a replicated database other than the cluster's main (home) database.
const publicationCheck = time.Second

var errNoHome = errors.New("the slot of the home database is not being read yet")

// Follower returns a Capture that decodes the transactions of database id, a replicated database other than the cluster's main (home) one. c must be
// the main database's Capture. The result has no permanent slot to maintain: it reads a temporary copy of c's slot, made by
// pg_copy_logical_replication_slot in database id. Start it with Follow.
func (c *Capture) Follower(id mtm.DatabaseID, sink CaptureSink) *Capture {
	cfg := c.cfg.In(id)
	cfg.Ended, cfg.Follow, cfg.ReportOnce, cfg.SlotLost = nil, nil, nil, nil
	f := NewCapture(cfg, sink)
	f.home = c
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
		var watcher sync.WaitGroup
		defer watcher.Wait()
		watcher.Go(func() { c.watchPublication(ctx) })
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
	if c.unreadable() {
		if err := c.startAnew(ctx); err != nil {
			return "", err
		}
	}
	since, err := c.cfg.Databases.Since(ctx, c.cfg.Database)
	if err != nil {
		return "", err
	}
	name := temporarySlot(conn)
	res, err := conn.Exec(ctx, fmt.Sprintf("SELECT lsn FROM pg_copy_logical_replication_slot(%s, %s, true)",
		mtm.QuoteLiteral(slotName(c.home.slotNow())), mtm.QuoteLiteral(name))).ReadAll()
	if err != nil {
		return "", fmt.Errorf("copy the slot of the home database: %w", err)
	}
	copied, err := postgres.ParseLSN(res[0].Rows[0][0])
	if err != nil {
		return "", err
	}
	c.skipTo(max(since, copied, c.Confirmed()))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.slot = name
	return name, nil
}

func temporarySlot(conn *pgconn.PgConn) string { return fmt.Sprintf("mtm_follower_%d", conn.PID()) }

// skipTo makes the next replication stream start no earlier than lsn, before which nothing is left to replicate. PostgreSQL sends a transaction that
// was prepared before lsn again at its commit, so skipTo also marks all before lsn as delivered, which makes capture ignore that repeat.
func (c *Capture) skipTo(lsn mtm.LSN) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acked, c.delivered, c.idle, c.resume.at = max(c.acked, lsn), max(c.delivered, lsn), max(c.idle, lsn), max(c.resume.at, lsn)
}

// startAnew restarts decoding in a replicated database other than the main one, after its temporary slot has become unreadable or its publication was
// damaged. It skips to where a new slot would begin, after the end of all transactions that are open now. This node's prepared transactions that are
// skipped without having been decoded are rolled back.
func (c *Capture) startAnew(ctx context.Context) error {
	conn, err := c.cfg.Connect(ctx, pgpool.Slot, map[string]string{"statement_timeout": postgres.Milliseconds(slots.CreateTimeout)})
	if err != nil {
		return err
	}
	defer postgres.CloseConn(conn)
	if err := c.clearForSlot(ctx, conn); err != nil {
		return err
	}
	rows, err := postgres.Query(ctx, conn, "SELECT lsn FROM pg_create_logical_replication_slot($1, 'pgoutput', true)", temporarySlot(conn))
	if err != nil {
		return fmt.Errorf("wait for the end of all open transactions: %w", err)
	}
	from, err := postgres.ParseLSN(rows[0][0])
	if err != nil {
		return err
	}
	c.skipTo(from)
	c.mu.Lock()
	c.health = slotHealth{}
	c.mu.Unlock()
	return c.clearForSlot(ctx, conn)
}

// watchPublication periodically checks that mtm's publication is intact in a database other than the main one, until ctx ends. The first check is
// immediate, since none was made while that database was not being captured.
func (c *Capture) watchPublication(ctx context.Context) {
	for {
		if conn, err := c.cfg.Connect(ctx, pgpool.Lookout, nil); err == nil {
			c.checkPublicationOn(ctx, conn)
			postgres.CloseConn(conn)
		}
		if await.Sleep(ctx, publicationCheck) != nil {
			return
		}
	}
}

func (c *Capture) checkPublicationOn(ctx context.Context, conn *pgconn.PgConn) {
	for {
		repair, err := publicationRepair(ctx, conn, c.cfg.Publication)
		if err != nil {
			return
		}
		if repair != "" && !c.unreadable() {
			cause := c.publicationFailed(errors.New("transactions of the last second may lack changes on the other nodes"))
			c.sink.Incident(cause.Error())
			await.Signal(c.renewed)
		}
		if await.Sleep(ctx, publicationCheck) != nil {
			return
		}
	}
}
