// Package catalog is what the gateway knows of the user's functions, triggers and views: what a statement may do out of sight, and
// which relations it may use.
//
// A Snapshot answers without I/O and never changes. The Cache makes the next one from the objects that have changed.
package catalog

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/statement"
)

// Version differs whenever functions may have been made or altered. Its type is that of gateway.Config.Catalog.
type Version = any

// Cache holds the Snapshot that all sessions share.
type Cache struct {
	conn    *own.Conn
	version func() Version
	changes Log // may be nil
	log     *slog.Logger
	known   atomic.Pointer[Snapshot]
	audited atomic.Bool   // schema mtm is known to have the audit of catalog writes
	begun   atomic.Uint64 // counts the reads that have begun with a Flush
	flushed atomic.Uint64 // the number of the last of those that has succeeded
	lookAt  atomic.Int64  // when changes without a new Version are read next, in nanoseconds since 1970
}

// NewCache returns a Cache that stays empty if conn or version is nil. Without changes it reads all objects each time.
func NewCache(conn *own.Conn, version func() Version, changes Log, log *slog.Logger) *Cache {
	c := &Cache{conn: conn, version: version, changes: changes, log: log}
	c.known.Store(&Snapshot{Index: &Index{Graph: &graph.Graph{}}, current: func() bool { return false }})
	return c
}

// Reads reports whether the Cache reads the catalog at all.
func (c *Cache) Reads() bool { return c.conn != nil && c.version != nil }

// Known is the last Snapshot that was read. It does not block.
func (c *Cache) Known() *Snapshot { return c.known.Load() }

const (
	retryAfter = 5 * time.Second // for how long the old Snapshot is used when the catalog cannot be read
	flushLimit = time.Second     // the wait for the Log, after which all objects are read
	lookEvery  = time.Second     // how often changes are read that bring no new Version: temporary objects, ANALYZE, DDL on a direct connection
)

// Current reads the changes of the catalog, if there are any.
func (c *Cache) Current() *Snapshot {
	known := c.Known()
	switch {
	case !c.Reads():
	case !known.current():
		return c.read(func(r *Snapshot) bool { return r.current() })
	case known.Follows() && c.changes.Mark() != known.mark:
		if due, now := c.lookAt.Load(), time.Now(); now.UnixNano() >= due && c.lookAt.CompareAndSwap(due, now.Add(lookEvery).UnixNano()) {
			return c.read(func(r *Snapshot) bool { return r != known })
		}
	}
	return known
}

// Settle reads all that is committed now, also DDL that Version does not show yet.
func (c *Cache) Settle() *Snapshot {
	before := c.begun.Load()
	return c.read(func(*Snapshot) bool { return c.flushed.Load() > before })
}

// read refreshes the Snapshot, unless it is good enough by the time the connection is free.
func (c *Cache) read(enough func(*Snapshot) bool) *Snapshot {
	known := c.Known()
	fresh, err := own.LookUp(c.conn, func(ctx context.Context, conn *pgx.Conn) (*Snapshot, error) { return c.refresh(ctx, conn, enough) })
	if err == nil {
		return fresh
	}
	c.log.Warn("could not read function definitions; for 5 s, commits are slower and statements are not retried", "err", err)
	stale, until := *known, time.Now().Add(retryAfter)
	stale.unread = true
	stale.current = func() bool { return time.Now().Before(until) }
	c.known.CompareAndSwap(known, &stale)
	return &stale
}

func (c *Cache) refresh(ctx context.Context, conn *pgx.Conn, enough func(*Snapshot) bool) (*Snapshot, error) {
	old := c.Known()
	if enough(old) {
		return old, nil
	}
	number, version := c.begun.Add(1), c.version()
	changes, mark, whole := c.changesSince(ctx, old.mark)
	fresh, err := old.renewed(ctx, conn, changes, whole)
	if err != nil {
		return nil, err
	}
	if fresh.version, fresh.mark = version, mark; old.version != version {
		fresh.suspects = nil
	}
	fresh.current = func() bool { return c.version() == version }
	if c.changes != nil {
		fresh.settled = func() bool { return !c.changes.Settling() && c.version() == version }
	}
	c.known.Store(fresh)
	c.flushed.Store(number)
	return fresh, nil
}

func (c *Cache) changesSince(ctx context.Context, mark mtm.CatalogMark) (_ []mtm.CatalogChange, next mtm.CatalogMark, whole bool) {
	if c.changes == nil {
		return nil, mark, false
	}
	ctx, cancel := context.WithTimeout(ctx, flushLimit)
	defer cancel()
	err := c.changes.Flush(ctx)
	changes, next, whole := c.changes.Since(mark)
	return changes, next, whole && err == nil
}

// Private reads the objects of a session's temporary schema; nil: they could not be read.
func (c *Cache) Private(schema uint32) *Private {
	private, err := own.LookUp(c.conn, func(ctx context.Context, conn *pgx.Conn) (*Private, error) {
		return c.Known().readPrivate(ctx, conn, schema)
	})
	if err != nil {
		return nil
	}
	return private
}

// EventTriggersSQL says whether the user has an event trigger that is enabled.
const EventTriggersSQL = "SELECT EXISTS (SELECT FROM pg_catalog.pg_event_trigger " +
	"WHERE evtname OPERATOR(pg_catalog.!~) '^[!~]mtm_' AND evtenabled OPERATOR(pg_catalog.<>) 'D')"

// Events is what the user's event triggers may do. Without any, a series of DDL statements does not read the catalog after each.
func (c *Cache) Events() graph.Facts {
	if !c.Reads() {
		return graph.Facts{}
	}
	known := c.Known()
	switch found, err := c.conn.Holds(EventTriggersSQL); {
	case err == nil && !found:
		return graph.Facts{}
	case err == nil:
		known = c.Current()
	}
	return graph.Facts{Fired: known.events(), Commands: statement.Unlisted}
}

// Lessons is what the gateway has learned from a transaction that PostgreSQL would not prepare, for a reason that the graph did not show.
type Lessons struct {
	Suspects []string // functions that it called; until the catalog changes, transactions that call them are held open
	Wary     bool     // it sent a notification, perhaps by a trigger that was made on a direct connection: the catalog is read again
}

// Learn shares l with all sessions.
func (c *Cache) Learn(l Lessons) {
	for len(l.Suspects) > 0 || l.Wary {
		old := c.Known()
		learned := *old
		learned.suspects = slices.Compact(slices.Sorted(slices.Values(slices.Concat(old.suspects, l.Suspects))))
		if l.Wary {
			learned.current = func() bool { return false }
		}
		if c.known.CompareAndSwap(old, &learned) {
			return
		}
	}
}

// Check says which commits call mtm.check_commit().
type Check uint8

// The values of Check.
const (
	CheckNone    Check = iota // the function does not exist before a cluster is made
	CheckSuspect              // those that may have written a catalog in a way that the audit must be told of
	CheckAll                  // the schema is not upgraded yet: it has no audit, and no mtm.drawn
)

// Check asks PostgreSQL each time, until the schema has the audit.
func (c *Cache) Check() Check {
	if c.conn == nil {
		return CheckNone
	}
	if c.audited.Load() {
		return CheckSuspect
	}
	if audited, _ := c.conn.Holds("SELECT to_regprocedure('mtm.drawn(text, boolean)') IS NOT NULL"); audited {
		c.audited.Store(true)
		return CheckSuspect
	}
	if found, err := c.conn.Holds("SELECT to_regprocedure('mtm.check_commit()') IS NOT NULL"); found || err != nil {
		return CheckAll
	}
	return CheckNone
}

// Uninstalled notes that schema mtm is gone.
func (c *Cache) Uninstalled() { c.audited.Store(false) }
