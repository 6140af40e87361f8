// Package catalog is what the gateway knows of the user's functions, triggers and views: what a statement may do out of sight.
//
// A Snapshot answers without I/O and never changes. The Cache reads the next one when the catalog has changed.
package catalog

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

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
	log     *slog.Logger
	known   atomic.Pointer[Snapshot]
	audited atomic.Bool // schema mtm is known to have the audit of catalog writes
}

// NewCache returns a Cache that stays empty if conn or version is nil.
func NewCache(conn *own.Conn, version func() Version, log *slog.Logger) *Cache {
	c := &Cache{conn: conn, version: version, log: log}
	c.known.Store(&Snapshot{current: func() bool { return false }})
	return c
}

// Reads reports whether the Cache reads the catalog at all.
func (c *Cache) Reads() bool { return c.conn != nil && c.version != nil }

// Known is the last Snapshot that was read. It does not block.
func (c *Cache) Known() *Snapshot { return c.known.Load() }

// Outdated reports whether the catalog may have changed since r was read. One that was never read does not tell.
func (r *Snapshot) Outdated() bool { return r != nil && (r.unread || r.version != nil && !r.current()) }

// retryAfter is for how long the old Snapshot is used when the catalog cannot be read.
const retryAfter = 5 * time.Second

// Current reads the catalog again if it has changed.
func (c *Cache) Current() *Snapshot {
	known := c.Known()
	if !c.Reads() || known.current() {
		return known
	}
	fresh, err := own.LookUp(c.conn, c.refresh)
	if err == nil {
		return fresh
	}
	c.log.Warn("could not read function definitions; for 5 s, commits are slower and statements are not retried", "err", err)
	stale, until := *known, time.Now().Add(retryAfter)
	stale.unread = true
	stale.current = func() bool { return time.Now().Before(until) }
	c.known.CompareAndSwap(known, &stale)
	return c.Known()
}

func (c *Cache) refresh(ctx context.Context, conn *pgx.Conn) (*Snapshot, error) {
	old := c.Known()
	if old.current() {
		return old, nil
	}
	version := c.version()
	fresh, err := readSnapshot(ctx, conn, old)
	if err != nil {
		return nil, err
	}
	if fresh.version = version; old.version == version {
		fresh.suspects = old.suspects
	}
	fresh.current = func() bool { return c.version() == version }
	c.known.Store(fresh)
	return fresh, nil
}

// EventTriggersSQL says whether the user has an event trigger that is enabled.
const EventTriggersSQL = "SELECT EXISTS (SELECT FROM pg_catalog.pg_event_trigger " +
	"WHERE evtname OPERATOR(pg_catalog.!~) '^[!~]mtm_' AND evtenabled OPERATOR(pg_catalog.<>) 'D')"

// EventEffects is what the user's event triggers may do. Without any, a series of DDL statements does not read the catalog after each.
func (c *Cache) EventEffects() statement.Effects {
	if !c.Reads() {
		return 0
	}
	switch found, err := c.conn.Holds(EventTriggersSQL); {
	case err != nil:
		return c.Known().events()
	case found:
		return c.Current().events()
	}
	return 0
}

func (r *Snapshot) events() statement.Effects { return r.At(graph.Node{Kind: graph.Events}).All() }

// EventsSet reports whether an event trigger may change a setting for its session.
func (r *Snapshot) EventsSet() bool { return r.events()&(statement.Sets|statement.Obscure) != 0 }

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
