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

// publicationCheck is how often a follower looks at its publication.
const publicationCheck = time.Second

var errNoHome = errors.New("the slot of the home database is not being read yet")

// Follower makes the Capture of another database; c is that of the home. It is run by Follow, and has no slot to renew.
func (c *Capture) Follower(id mtm.DatabaseID, sink CaptureSink) *Capture {
	cfg := c.cfg.In(id)
	cfg.Ended, cfg.Follow, cfg.ReportOnce, cfg.SlotLost = nil, nil, nil, nil
	f := NewCapture(cfg, sink)
	f.home = c
	return f
}

// Follow makes sure that a follower delivers all that is prepared from now on, if the result is run. That must be called, and not while an
// earlier one runs. It returns when ctx ends.
func (c *Capture) Follow() (run func(context.Context)) {
	release := c.home.others.hold(c)
	return func(ctx context.Context) {
		defer release()
		var watcher sync.WaitGroup
		defer watcher.Wait()
		watcher.Go(func() { c.watchPublication(ctx) })
		_ = c.Run(ctx) // only the end of ctx ends it
	}
}

// Connected returns when the slot is being read, or needless reports true, or with the error of ctx.
func (c *Capture) Connected(ctx context.Context, needless func() bool) error {
	return await.Until(ctx, func() bool { return c.walsender.Load() != 0 || needless() })
}

// Confirmed is a position before which the Capture has nothing more to deliver.
func (c *Capture) Confirmed() mtm.LSN {
	_, confirmed := c.positions()
	return confirmed
}

// copySlot gives the walsender of conn a slot that ends with it. Unlike a new slot, a copy waits for no transaction.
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

// skipTo has the next stream start at lsn, unless it starts later anyway. At its commit PostgreSQL repeats what was prepared before, and
// that counts as delivered.
func (c *Capture) skipTo(lsn mtm.LSN) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acked, c.delivered, c.idle, c.resume.at = max(c.acked, lsn), max(c.delivered, lsn), max(c.idle, lsn), max(c.resume.at, lsn)
}

// startAnew is Renew for a follower: it goes on where a new slot would, behind all transactions that are open.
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

// watchPublication is CheckPublication for a follower, until ctx ends. It looks at once, since nobody has while the follower did not run.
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
