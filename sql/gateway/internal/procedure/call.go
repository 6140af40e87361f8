package procedure

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strconv"
	"sync"

	"mtm/sql/channel"
	"mtm/sql/gateway/internal/own"
)

// Slots numbers the calls that run on one PostgreSQL server. A number names a mailbox, whose file is never removed, so the lowest free one is used.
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
	slots   *Slots
	slot    int
	signals *own.Conn
	mailbox channel.Mailbox // only the hooks can read its ID, which proves their reports

	mu     sync.Mutex
	wake   func() // ends the hook's wait for the next order
	closed bool
}

// Begin readies a call in the backend pid, whose orders go through signals. The caller must call Close.
func (s *Slots) Begin(ctx context.Context, pid int32, signals *own.Conn) (*Call, error) {
	c := &Call{slots: s, slot: s.take(), signals: signals, wake: func() {}}
	c.mailbox = channel.Mailbox{Name: "call_" + strconv.Itoa(c.slot), PID: pid, ID: rand.Text()}
	if err := c.Give(ctx, Order{}); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// ErrClosed is the error of Give after Close.
var ErrClosed = errors.New("the call has ended")

// Give writes o into the call's mailbox. The hook must have reported since the last order.
func (c *Call) Give(ctx context.Context, o Order) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return ErrClosed
	}
	open, err := c.mailbox.PutWithGate(ctx, c.signals, o)
	if open != nil {
		c.wake()
		c.wake = open
	}
	return err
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
	return c.mailbox.Clear(c.signals)
}
