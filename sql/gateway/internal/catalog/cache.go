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

	"mtm"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/statement"
)

// Version is an opaque value that changes whenever functions may have been created or altered. gateway.Config.Catalog supplies it.
type Version = any

// Cache holds the gateway's copy of the definitions of the user's functions, triggers and views (a Snapshot), which all sessions share.
type Cache struct {
	conn    *own.Conn
	version func() Version
	// changes reports which catalog objects DDL has changed, so that a refresh reads only those. If it is nil, each refresh reads all objects.
	changes Log
	log     *slog.Logger
	known   atomic.Pointer[Snapshot]
	// audited is true once schema mtm is known to have the current functions that detect a transaction's writes to system catalogs. Until then, each
	// commit looks them up again.
	audited atomic.Bool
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

// NewCache returns a Cache, which stays empty if conn or version is nil. If changes is nil, each refresh reads all objects.
func NewCache(conn *own.Conn, version func() Version, changes Log, log *slog.Logger) *Cache {
	c := &Cache{conn: conn, version: version, changes: changes, log: log}
	c.known.Store(&Snapshot{Index: &Index{Graph: &graph.Graph{}}, current: func() bool { return false }})
	return c
}

// Reads reports whether the Cache was given the means to load function and trigger definitions from PostgreSQL. If not, it stays empty.
func (c *Cache) Reads() bool { return c.conn != nil && c.version != nil }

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

// Check says which commits call mtm.check_commit() to detect writes to system catalogs. A write that would make the nodes differ is refused.
type Check uint8

// The sets of commits that are checked for writes to system catalogs: none, some or all.
const (
	// CheckNone means that no commit is checked for writes to system catalogs, because the SQL function that detects them, mtm.check_commit(), does
	// not exist before the cluster is created.
	CheckNone Check = iota
	// CheckSuspect is the normal case: mtm.check_commit() looks for unreplicated writes to system catalogs only in transactions that did more than
	// read and write rows, such as ALTER or DO, or that would commit on this node alone.
	CheckSuspect
	// CheckAll means that every commit, even of plain DML, calls mtm.check_commit() to look for unreplicated writes to system catalogs. An older
	// version of schema mtm requires that.
	CheckAll
)

// Check returns which commits must look for unreplicated writes to system catalogs: none without schema mtm, all with an older version of it, and
// otherwise only suspect ones. Check queries PostgreSQL on every call until it finds the current version.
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

// Uninstalled records that the database has no schema mtm any more. The next commit then looks up again whether mtm's SQL functions exist, instead of
// calling a missing one and failing.
func (c *Cache) Uninstalled() { c.audited.Store(false) }
