package gateway

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

// Limits of the gateway's own connection.
const (
	ownTimeout = 15 * time.Second // for one use, the wait for other users included
	ownIdle    = 30 * time.Second // unused for so long, it is closed
	ownBrief   = 2 * time.Second  // how long a running session waits for a lookup
)

// ownConn is the gateway's own superuser connection, for what a client's session cannot tell: rules of pg_hba.conf, settings that
// the guard masks, and the committed state of the catalog. It is opened on demand and used by one goroutine at a time.
type ownConn struct {
	connect func(context.Context) (*pgx.Conn, error)
	turn    chan struct{} // full while the fields below are in use
	conn    *pgx.Conn
	idle    *time.Timer
}

func newOwnConn(connect func(context.Context) (*pgx.Conn, error)) *ownConn {
	if connect == nil {
		return nil
	}
	return &ownConn{connect: connect, turn: make(chan struct{}, 1)}
}

// use runs f with the connection. f runs a second time if the connection turns out to be broken, so it must only read.
func (o *ownConn) use(ctx context.Context, f func(context.Context, *pgx.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, ownTimeout)
	defer cancel()
	select {
	case o.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-o.turn }()
	if o.conn != nil {
		o.idle.Reset(ownIdle)
		if err := f(ctx, o.conn); err == nil || !o.conn.IsClosed() {
			return err
		}
		o.drop()
	}
	if err := o.open(ctx); err != nil {
		return err
	}
	return f(ctx, o.conn)
}

// lookUp is use for a session that may hold locks. The lookup can queue behind a lock request that waits for that very session, a deadlock
// that PostgreSQL cannot see. So the session waits for ownBrief only, and the lookup goes on without it.
func lookUp[T any](o *ownConn, f func(context.Context, *pgx.Conn) (T, error)) (value T, err error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		var r result
		r.err = o.use(context.Background(), func(ctx context.Context, conn *pgx.Conn) (err error) {
			r.value, err = f(ctx, conn)
			return err
		})
		done <- r
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-time.After(ownBrief):
		return value, context.DeadlineExceeded
	}
}

// holds looks up a query that gives one boolean.
func (o *ownConn) holds(query string) (bool, error) {
	return lookUp(o, func(ctx context.Context, conn *pgx.Conn) (is bool, err error) {
		err = conn.QueryRow(ctx, query).Scan(&is)
		return is, err
	})
}

func (o *ownConn) open(ctx context.Context) error {
	conn, err := o.connect(ctx)
	if err != nil {
		return err
	}
	o.conn, o.idle = conn, time.AfterFunc(ownIdle, o.close)
	// SQL_ASCII: names and sources come as they are stored, whatever the database's encoding.
	_, err = conn.Exec(ctx, "SET search_path = pg_catalog, pg_temp; SET default_transaction_isolation = 'read committed'; "+
		"SET jit = off; SET standard_conforming_strings = on; SET client_encoding = SQL_ASCII")
	if err != nil {
		o.drop()
	}
	return err
}

// close ends the connection, if there is one; the next use opens another.
func (o *ownConn) close() {
	o.turn <- struct{}{}
	o.drop()
	<-o.turn
}

func (o *ownConn) drop() {
	if o.conn == nil {
		return
	}
	o.idle.Stop()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = o.conn.Close(ctx)
	o.conn = nil
}
