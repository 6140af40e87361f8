package procedure

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	random "math/rand/v2"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"

	"mtm/internal/base/anybytes"
	"mtm/sql/gateway/internal/own"
)

// Slots numbers the calls that run on one PostgreSQL server. A number names a file that is never removed, so the lowest free one is used.
type Slots struct {
	mu   sync.Mutex
	used []bool
}

func (s *Slots) take() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	slot := slices.Index(s.used, false)
	if slot < 0 {
		slot, s.used = len(s.used), append(s.used, false)
	}
	s.used[slot] = true
	return slot
}

func (s *Slots) free(slot int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used[slot] = false
}

// Call is one run of a CALL or DO whose code has hooks.
type Call struct {
	pid     int32
	slots   *Slots
	slot    int
	signals *own.Conn
	secret  string

	mu     sync.Mutex
	orders int
	wake   func() // ends the hook's wait for the next order
	closed bool
}

// Begin readies a call in the backend pid, whose orders go through signals. The caller must call Close.
func (s *Slots) Begin(ctx context.Context, pid int32, signals *own.Conn) (*Call, error) {
	c := &Call{pid: pid, slots: s, slot: s.take(), signals: signals, secret: rand.Text(), wake: func() {}}
	if err := c.Give(ctx, Order{}); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// ErrClosed is the error of Give after Close.
var ErrClosed = errors.New("the call has ended")

// Give writes o into the call's file. The hook must have reported since the last order.
func (c *Call) Give(ctx context.Context, o Order) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return ErrClosed
	}
	body, err := anybytes.Marshal(o)
	if err != nil {
		return fmt.Errorf("encode an order: %w", err)
	}
	key, wake := random.Int64(), c.wake
	unlock, err := c.signals.Lock(ctx, key)
	if err != nil {
		return fmt.Errorf("take the lock for which a procedure waits: %w", err)
	}
	defer wake()
	c.orders, c.wake = c.orders+1, unlock
	return c.write(fmt.Sprintf("%d %s %d %d %x", c.pid, c.secret, c.orders, key, body))
}

// write takes no context: a cancelled query would end the connection, and with it the signals to other sessions.
func (c *Call) write(line string) error {
	return c.signals.Use(context.Background(), func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "SELECT mtm.give_order($1, $2)", c.slot, line)
		return err
	})
}

// Close ends a hook that still waits. It may be called again.
func (c *Call) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil
	}
	c.closed = true
	defer c.slots.free(c.slot)
	defer c.wake()
	return c.write("")
}
