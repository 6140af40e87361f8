package capture

import (
	"context"
	"errors"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
)

// A loss is a slot that is gone or cannot be read, or a publication that was changed, in any database. All are handled in one way: the Capture
// that finds one reports it (Config.SlotLost), the node stops its writes and aborts what was not captured, and Renew repairs the publications and
// replaces the home database's slot, of which the other databases read copies. A repaired publication needs a new slot, because PostgreSQL decodes
// each change by the catalog as it was when the change was made.

// slotHealth records the signs that the current replication slot must be replaced.
type slotHealth struct {
	slot uint64 // see losses.current
	// failures counts the replication streams in a row that have failed at one WAL position, outside any transaction. At a limit, the slot is
	// replaced.
	failures int
	// at is the WAL position at which the latest replication streams have failed. Repeated failures at one position show that the slot is unreadable.
	at mtm.LSN
}

// failuresUnreadable is how many streams must fail at the same WAL position before the slot is replaced.
const failuresUnreadable = 2

// noteFailure counts the failures of the replication stream at one WAL position; after failuresUnreadable of them, the slot is replaced. It ignores
// transient causes, such as a lock timeout, a cancellation or a shutdown.
func (c *Capture) noteFailure(err error) {
	code := pgpool.SQLState(err)
	passes := code == "" || code == pgpool.CodeLockTimeout || strings.HasPrefix(code, "57") || strings.HasPrefix(code, "40")
	if passes && !errors.Is(err, errSilent) && !errors.Is(err, wal.ErrFormat) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if at := max(c.idle, c.delivered); at != c.health.at {
		c.health.failures, c.health.at = 0, at
	}
	c.health.failures++
}

// forgetEarlierSlot drops the failures that were counted under another slot than this one, and reports whether the slot has changed.
func (c *Capture) forgetEarlierSlot(slot uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	changed := c.health.slot != slot
	if changed {
		c.health = slotHealth{slot: slot}
	}
	return changed
}

// unreadable reports whether streams keep failing at the same WAL position.
func (c *Capture) unreadable() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.health.failures >= failuresUnreadable && c.health.at == max(c.idle, c.delivered)
}

// refusesConnection reports whether err means that PostgreSQL is up but rejects the connection: no walsender is free, or pg_hba.conf forbids it.
func refusesConnection(err error) bool {
	_, connecting := errors.AsType[*pgconn.ConnectError](err)
	code := pgpool.SQLState(err)
	return connecting && code != "" && code != pgpool.CodeLockTimeout && !strings.HasPrefix(code, "57")
}

// losses is what the Captures of a node's databases have reported since the slot was last replaced.
type losses struct {
	mu   sync.Mutex // lock order: take this mutex before the mu of any Capture
	slot uint64     // counts the replacements
	// reporters has true for a Capture whose publication was changed. Any other loss lasts only while that Capture is unreadable.
	reporters map[*Capture]bool
}

// current identifies the present slot. A stream asks before it starts.
func (l *losses) current() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.slot
}

// note records a loss that c has found under slot, and returns false if that slot was replaced since. A loss that has outlasted the
// replacement is found again by c's next stream.
func (l *losses) note(c *Capture, slot uint64, unpublished bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if slot == l.slot {
		l.reporters[c] = l.reporters[c] || unpublished
	}
	return slot == l.slot
}

// unpublished reports whether c has found its publication changed under the present slot.
func (l *losses) unpublished(c *Capture) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.reporters[c]
}

// pending lists the Captures that need a new slot although there is one.
func (l *losses) pending() (lost []*Capture) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c, unpublished := range l.reporters {
		if unpublished || c.unreadable() {
			lost = append(lost, c)
		}
	}
	return lost
}

func (l *losses) replaced() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.slot++
	clear(l.reporters)
}

// reportLoss tells Config.SlotLost of a loss that was found under slot.
func (c *Capture) reportLoss(slot uint64, cause error) {
	if c.cfg.SlotLost != nil && c.losses.note(c, slot, errors.Is(cause, errPublication)) {
		c.cfg.SlotLost(cause)
	}
}

// replaceLost makes one attempt to repair the publications of the home database and of lost, and to create a slot. gone means that there is no
// slot at all.
func (c *Capture) replaceLost(ctx context.Context, conn *pgconn.PgConn, lost []*Capture, gone bool) error {
	if err := c.eachDatabase(ctx, conn, lost, (*Capture).repairPublication); err != nil {
		return err
	}
	if err := noUsersPrepared(ctx, conn); err != nil {
		return err
	}
	err := c.replace(ctx, conn, gone) // a frozen walsender keeps its slot from being dropped, so that comes last
	if !gone && pgpool.SQLState(err) == codeNoFreeSlot {
		err = c.replace(ctx, conn, true)
	}
	if err != nil {
		return err
	}
	c.cfg.Log.Info("created a new replication slot")
	// The creation may have waited long. The new streams would find a publication that was changed meanwhile, but only after writes have resumed.
	return c.eachDatabase(ctx, conn, lost, (*Capture).CheckPublication)
}

// eachDatabase calls do for the home database, to which conn belongs, and for the other databases of lost. It passes over one that refuses
// connections, as after its DROP: nothing is captured there before a stream has checked it.
func (c *Capture) eachDatabase(ctx context.Context, conn *pgconn.PgConn, lost []*Capture, do func(*Capture, context.Context, *pgconn.PgConn) error) error {
	errs := []error{do(c, ctx, conn)}
	for _, f := range lost {
		if f == c {
			continue
		}
		other, err := f.connectToRenew(ctx)
		if err != nil {
			c.cfg.Log.Warn("could not connect to a database to check its publication", logkey.Err, err)
			continue
		}
		errs = append(errs, do(f, ctx, other))
		postgres.CloseConn(other)
	}
	return errors.Join(errs...)
}
