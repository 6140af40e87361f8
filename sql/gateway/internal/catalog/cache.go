// Package catalog caches what the gateway knows of the user's functions, triggers and views: which side effects a statement may have through them,
// and which relations it may use.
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

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/statement"
)

// Version is an opaque value that changes whenever functions may have been created or altered. gateway.DatabaseConfig.Catalog supplies it.
type Version = any

// Cache holds the gateway's copy of the definitions of the user's functions, triggers and views (a Snapshot), which all sessions share.
type Cache struct {
	conn    *own.Conn
	version func() Version
	// changes reports which catalog objects DDL has changed, so that a refresh reads only those.
	changes api.CatalogLog
	log     *slog.Logger
	known   atomic.Pointer[Snapshot]
	// schemaCurrent is true once schema mtm is known to be installed and current (schema.go).
	schemaCurrent atomic.Bool
	// begun numbers the refreshes of the cached catalog as they start. A caller that must see all DDL committed so far needs a refresh with a higher
	// number than the present one.
	begun atomic.Uint64
	// flushed is the serial number of the last catalog refresh that succeeded. A caller that must see all DDL committed so far (Settle) needs no
	// refresh of its own if one that began after its call has succeeded.
	flushed atomic.Uint64
	// lookAt is the earliest time, in Unix nanoseconds, at which the cache may next be refreshed for catalog changes that are not replicated DDL,
	// such as ANALYZE or temporary tables. It limits how often those frequent changes are read.
	lookAt atomic.Int64
}

// NewCache returns a Cache that has read nothing yet.
func NewCache(conn *own.Conn, version func() Version, changes api.CatalogLog, log *slog.Logger) *Cache {
	c := &Cache{conn: conn, version: version, changes: changes, log: log}
	c.known.Store(Empty())
	return c
}

// Empty returns the Snapshot with which a Cache starts.
func Empty() *Snapshot {
	return &Snapshot{Index: &Index{Graph: &graph.Graph{}}, current: func() bool { return false }}
}

// Known returns the last Snapshot that was read, which may be out of date. It does not block.
func (c *Cache) Known() *Snapshot { return c.known.Load() }

const (
	// retryAfter is how long the old Snapshot stays in use after the catalog could not be read.
	retryAfter = 5 * time.Second
	// flushLimit bounds the wait for the log of catalog changes to catch up with committed DDL. After a timeout, all objects are read instead of only
	// the changed ones.
	flushLimit = time.Second
	// lookEvery is how often, at most, the Cache reads catalog changes that are not replicated DDL: temporary objects, ANALYZE, and DDL that bypassed
	// the gateway. Replicated DDL is read at the next use of the Cache.
	lookEvery = time.Second
)

// Current returns an up-to-date Snapshot. It queries PostgreSQL only if the catalog has changed.
func (c *Cache) Current() *Snapshot {
	known := c.Known()
	switch {
	case !known.current():
		return c.read(func(r *Snapshot) bool { return r.current() })
	case !known.modes && !known.unread && c.RequireSchema() == nil:
		return c.read(func(r *Snapshot) bool { return r.modes })
	case known.Follows() && c.changes.Mark() != known.mark:
		if due, now := c.lookAt.Load(), time.Now(); now.UnixNano() >= due && c.lookAt.CompareAndSwap(due, now.Add(lookEvery).UnixNano()) {
			return c.read(func(r *Snapshot) bool { return r != known })
		}
	}
	return known
}

// Settle returns the definitions of functions, views and triggers with all DDL that is committed now, even DDL too recent to have invalidated the
// cache.
func (c *Cache) Settle() *Snapshot {
	before := c.begun.Load()
	return c.read(func(*Snapshot) bool { return c.flushed.Load() > before })
}

// read reloads the cached catalog from PostgreSQL, over a connection that all sessions share. It skips the reload if the function enough accepts the
// cached Snapshot once that connection is free, as when another session has just reloaded it.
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
	modes, err := c.lookUpSchema(ctx, conn)
	if err != nil {
		return nil, err
	}
	fresh, err := old.renewed(ctx, conn, changes, whole, modes)
	if err != nil {
		return nil, err
	}
	if fresh.version, fresh.mark = version, mark; old.version != version {
		fresh.suspects = nil
	}
	fresh.current = func() bool { return c.version() == version }
	fresh.settled = func() bool { return !c.changes.Settling() && c.version() == version }
	c.known.Store(fresh)
	c.flushed.Store(number)
	return fresh, nil
}

func (c *Cache) changesSince(ctx context.Context, mark mtm.CatalogMark) (_ []mtm.CatalogChange, next mtm.CatalogMark, whole bool) {
	ctx, cancel := context.WithTimeout(ctx, flushLimit)
	defer cancel()
	err := c.changes.Flush(ctx)
	changes, next, whole := c.changes.Since(mark)
	return changes, next, whole && err == nil
}

// Private loads a session's temporary objects, which the shared cache lacks, so that a commit can predict which tables it used. It returns nil on
// failure, and the commit then reads pg_locks instead.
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

// Events returns the possible effects of the user's event triggers. If there are no such triggers, it skips the refresh, so that a series of DDL
// statements does not read the catalog after each one.
func (c *Cache) Events() graph.Facts {
	known := c.Known()
	switch found, err := c.conn.Holds(EventTriggersSQL); {
	case err == nil && !found:
		return graph.Facts{}
	case err == nil:
		known = c.Current()
	}
	return graph.Facts{Fired: known.events(), Commands: statement.Unlisted}
}

// Lessons holds the likely causes, such as a function or a trigger's NOTIFY, of a PREPARE TRANSACTION that PostgreSQL unexpectedly refused. Other
// sessions use them to recognize transactions that must commit without being prepared.
type Lessons struct {
	// Suspects are the functions that the refused transaction called, one of which presumably made PREPARE TRANSACTION fail. Until the catalog
	// changes, transactions that call them are not prepared, but stay open until the cluster has decided their commit.
	Suspects []string
	// Wary is true if PREPARE TRANSACTION failed because of a NOTIFY that the gateway did not predict. The cached catalog may lack the trigger that
	// sent it, if that was created on a direct connection, so the catalog is read again to predict the next one.
	Wary bool
}

// Learn records the likely causes of an unexpectedly refused PREPARE TRANSACTION. Transactions that call the suspected functions then commit without
// being prepared. After a NOTIFY, the catalog is read again to find the trigger that sent it.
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
