package pgpool

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
)

// Kept is a session that is opened on demand, serves one user at a time, and is closed when it has not been used for a while.
type Kept struct {
	connect func(context.Context) (*pgx.Conn, error)
	setup   string
	linger  time.Duration
	pins    atomic.Int32

	turn chan struct{} // full while the fields below are in use
	conn *pgx.Conn
	idle *time.Timer
	last time.Time // when it was used
}

// lingering holds each *Kept that has a session, unless that is to stay Forever.
var lingering sync.Map

// ShedKept ends up to n kept sessions that have not been used for a second, and returns how many.
func ShedKept(n int) (ended int) {
	for key := range lingering.Range {
		if ended >= n {
			break
		}
		k := key.(*Kept)
		select {
		case k.turn <- struct{}{}:
		default:
			continue
		}
		if k.conn != nil && k.pins.Load() == 0 && time.Since(k.last) > time.Second {
			k.drop()
			ended++
		}
		<-k.turn
	}
	return ended
}

// Forever is the linger of a session that only Close ends.
const Forever time.Duration = math.MaxInt64

// Keep opens nothing yet. setup is run in each new session. linger is how long one stays open without use.
func Keep(connect func(context.Context) (*pgx.Conn, error), setup string, linger time.Duration) *Kept {
	return &Kept{connect: connect, setup: setup, linger: linger, turn: make(chan struct{}, 1)}
}

// Use runs f with the session. If that has ended since its last use, f runs a second time, with a new one.
func (k *Kept) Use(ctx context.Context, f func(*pgx.Conn) error) error {
	select {
	case k.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-k.turn }()
	if conn := k.conn; conn != nil {
		k.idle.Stop()
		if err := f(conn); err == nil || !conn.IsClosed() || ctx.Err() != nil {
			return k.used(err)
		}
		k.drop()
	}
	conn, err := k.connect(ctx)
	if err != nil {
		return err
	}
	k.conn, k.idle = conn, time.AfterFunc(k.linger, k.expire)
	if k.linger != Forever {
		lingering.Store(k, true)
	}
	if _, err := conn.Exec(ctx, k.setup); err != nil {
		k.drop()
		return err
	}
	return k.used(f(conn))
}

// used keeps the session, unless it is broken or left in a transaction.
func (k *Kept) used(err error) error {
	if k.conn.IsClosed() || k.conn.PgConn().TxStatus() != 'I' {
		k.drop()
	} else {
		k.last = time.Now()
		k.idle.Reset(k.linger)
	}
	return err
}

// Pin keeps the session open without use, until unpin is called, once.
func (k *Kept) Pin() (unpin func()) {
	k.pins.Add(1)
	return func() { k.pins.Add(-1) }
}

func (k *Kept) expire() {
	k.turn <- struct{}{}
	if k.conn != nil && k.pins.Load() > 0 {
		k.idle.Reset(k.linger)
	} else {
		k.drop()
	}
	<-k.turn
}

// Close ends the session, if there is one; the next use opens another.
func (k *Kept) Close() {
	k.turn <- struct{}{}
	k.drop()
	<-k.turn
}

// closeLimit bounds the goodbye to a PostgreSQL that does not read.
const closeLimit = time.Second

func (k *Kept) drop() {
	if k.conn == nil {
		return
	}
	k.idle.Stop()
	lingering.Delete(k)
	ctx, cancel := context.WithTimeout(context.Background(), closeLimit)
	defer cancel()
	_ = k.conn.Close(ctx) // only the goodbye can fail
	k.conn = nil
}
