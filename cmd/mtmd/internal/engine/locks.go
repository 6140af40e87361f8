package engine

import (
	"context"
	"fmt"
	"sync"
	"time"

	"mtm"
	"mtm/cmd/mtmd/internal/metrics"
	"mtm/coordinator"
	"mtm/coordinator/locks"
	"mtm/sql/gateway"
)

// lockClient stands between client sessions and the lock manager of the state machine. It implements gateway.Locks.
type lockClient struct {
	post    func(coordinator.Event)
	lease   *lease
	metrics *metrics.Locks

	mu      sync.Mutex
	last    mtm.LockTicket
	waiting map[mtm.LockTicket]lockWait
	tables  map[uint32]map[mtm.TableLock]bool // that each session holds
}

// lockWait is an Acquire that has no answer yet.
type lockWait struct {
	locks.Request
	since  time.Time
	answer chan locks.Answer // has room for one
}

// leaseCheckEvery is how often a session that waits for a lock checks that its node still serves.
const leaseCheckEvery = 250 * time.Millisecond

func newLockClient(post func(coordinator.Event), l *lease, m *metrics.Locks) *lockClient {
	return &lockClient{post: post, lease: l, metrics: m, waiting: map[mtm.LockTicket]lockWait{}, tables: map[uint32]map[mtm.TableLock]bool{}}
}

// Locks is the cluster's lock manager.
func (e *Engine) Locks() gateway.Locks { return e.locks }

// Acquire implements gateway.Locks. On a node without a lease it fails as a statement does, after permit_timeout at most.
func (c *lockClient) Acquire(ctx context.Context, pid int32, key mtm.LockKey, mode mtm.LockMode, try bool) (bool, *mtm.Error) {
	if !mode.Valid() || key.Advisory.ObjSubID > 2 {
		return false, &mtm.Error{Code: "XX000", Msg: fmt.Sprintf("invalid request for %v on %v", mode, key)}
	}
	switch {
	case try:
	case key.IsAdvisory():
		defer c.metrics.Wait(metrics.WaitAdvisory)()
	default:
		defer c.metrics.Wait(metrics.WaitTable)()
	}
	ticket, answer := c.ask(locks.Request{PID: uint32(pid), Key: key, Mode: mode, Try: try})
	check := time.NewTicker(leaseCheckEvery)
	defer check.Stop()
	for {
		select {
		case a := <-answer:
			return a.Granted, a.Err
		case <-check.C:
			if why, ok := c.lease.hold(ctx).(*mtm.Error); ok && ctx.Err() == nil {
				c.withdraw(ticket)
				return false, why
			}
		case <-ctx.Done():
			c.withdraw(ticket)
			return false, &mtm.Error{Code: mtm.CodeQueryCanceled, Msg: "canceling statement while it waits for " + key.String(), Err: context.Cause(ctx)}
		}
	}
}

// ask posts under the lock, so that the state machine meets the tickets in order.
func (c *lockClient) ask(r locks.Request) (mtm.LockTicket, <-chan locks.Answer) {
	answer := make(chan locks.Answer, 1)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last++
	r.Ticket = c.last
	c.waiting[r.Ticket] = lockWait{Request: r, since: time.Now(), answer: answer}
	c.post(coordinator.AcquireLock{Request: r})
	return r.Ticket, answer
}

func (c *lockClient) withdraw(ticket mtm.LockTicket) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.waiting, ticket)
	c.post(coordinator.WithdrawLock{Ticket: ticket})
}

// answered carries out coordinator.LockAnswered.
func (c *lockClient) answered(a locks.Answer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	w, ok := c.waiting[a.Ticket]
	if !ok {
		return
	}
	delete(c.waiting, a.Ticket)
	if a.Granted && !w.Key.IsAdvisory() {
		if c.tables[w.PID] == nil {
			c.tables[w.PID] = map[mtm.TableLock]bool{}
		}
		c.tables[w.PID][mtm.TableLock{TableName: w.Key.Table, Mode: w.Mode}] = true
	}
	w.answer <- a
}

// Release implements gateway.Locks.
func (c *lockClient) Release(pid int32, key mtm.LockKey, mode mtm.LockMode, after mtm.GID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	held := c.tables[uint32(pid)]
	if delete(held, mtm.TableLock{TableName: key.Table, Mode: mode}); len(held) == 0 {
		delete(c.tables, uint32(pid))
	}
	c.post(coordinator.ReleaseLock{PID: uint32(pid), Key: key, Mode: mode, After: after})
}

// ReleaseAll implements gateway.Locks.
func (c *lockClient) ReleaseAll(pid int32, after mtm.GID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.tables, uint32(pid))
	if c.last == 0 {
		return // nobody has asked yet, and the event loop may not be running
	}
	c.post(coordinator.ReleaseLocks{PID: uint32(pid), After: after})
}
