// Package own provides the gateway's own superuser connection to PostgreSQL, which is separate from the sessions of clients.
package own

import (
	"context"
	"sync"
	"time"

	"mtm/internal/pg/pgpool"
	"mtm/sql/gateway/internal/wire"

	"github.com/jackc/pgx/v5"
)

// Limits of the gateway's own connection.
const (
	// useLimit is the timeout of one use of the gateway's own connection to PostgreSQL, including the wait for other goroutines to finish with it.
	useLimit  = 15 * time.Second
	idleLimit = 30 * time.Second // how long the connection may be idle before it is closed
	// briefLimit is how long a client's session, which may hold locks, waits for a query on the gateway's own connection.
	briefLimit = 2 * time.Second
)

// Conn is the gateway's own superuser connection, for what cannot be read in a client's session: the rules of pg_hba.conf, settings that the
// gateway overrides there, and the committed state of the catalog. It is opened on demand and used by one goroutine at a time.
type Conn struct{ kept *pgpool.Kept }

// setup configures the connection. With SQL_ASCII, names and function sources arrive as they are stored, whatever the database's encoding.
const setup = "SET search_path = pg_catalog, pg_temp; SET default_transaction_isolation = 'read committed'; " +
	"SET jit = off; SET standard_conforming_strings = on; SET client_encoding = SQL_ASCII"

// New returns a Conn that calls connect on demand.
func New(connect func(context.Context) (*pgx.Conn, error)) *Conn {
	return &Conn{pgpool.Keep(connect, setup, idleLimit)}
}

// Use runs f with the connection. f runs a second time if the connection turns out to be broken, so it must only read.
func (o *Conn) Use(ctx context.Context, f func(context.Context, *pgx.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, useLimit)
	defer cancel()
	return o.kept.Use(ctx, func(conn *pgx.Conn) error { return f(ctx, conn) })
}

// LookUp runs f as Conn.Use does, on behalf of a client session that may hold locks. The lookup can queue behind a lock request that waits for
// that very session, a deadlock that PostgreSQL cannot see. Therefore LookUp fails after briefLimit, while f continues in the background.
func LookUp[T any](o *Conn, f func(context.Context, *pgx.Conn) (T, error)) (value T, err error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		var r result
		r.err = o.Use(context.Background(), func(ctx context.Context, conn *pgx.Conn) (err error) {
			r.value, err = f(ctx, conn)
			return err
		})
		done <- r
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-time.After(briefLimit):
		return value, wire.AsError(context.DeadlineExceeded)
	}
}

// Holds runs a query that returns one boolean on the gateway's own connection, and returns that value. It fails after the short timeout briefLimit.
func (o *Conn) Holds(query string) (bool, error) {
	return LookUp(o, func(ctx context.Context, conn *pgx.Conn) (is bool, err error) {
		err = conn.QueryRow(ctx, query).Scan(&is)
		return is, err
	})
}

// Lock takes the advisory lock key, which must be free, unless ctx has ended. The lock lasts until unlock is called, or until the connection
// breaks. unlock may be called more than once.
func (o *Conn) Lock(ctx context.Context, key int64) (unlock func(), err error) {
	var holder *pgx.Conn
	unpin := o.kept.Pin()
	// The query must not be cancelled with ctx, because that would end the connection and release the advisory locks that it holds for other clients'
	// sessions.
	err = o.Use(context.WithoutCancel(ctx), func(lasting context.Context, conn *pgx.Conn) error {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		holder = conn
		_, err := conn.Exec(lasting, "SELECT pg_advisory_lock($1::int8)", key)
		return err
	})
	if err != nil {
		unpin()
		return nil, err
	}
	return sync.OnceFunc(func() {
		defer unpin()
		o.unlock(holder, key)
	}), nil
}

// unlock releases the advisory lock key, if the connection is still holder. If that fails, it closes the connection, so that the lock cannot
// remain.
func (o *Conn) unlock(holder *pgx.Conn, key int64) {
	err := o.Use(context.Background(), func(ctx context.Context, conn *pgx.Conn) (err error) {
		if conn == holder {
			_, err = conn.Exec(ctx, "SELECT pg_advisory_unlock($1::int8)", key)
		}
		return err
	})
	if err != nil {
		o.Close()
	}
}

// Close ends the connection, if there is one; the next use opens another.
func (o *Conn) Close() { o.kept.Close() }
