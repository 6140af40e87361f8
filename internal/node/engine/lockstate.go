package engine

import (
	"context"
	"fmt"
	"time"

	"mtm"
	"mtm/coordinator"
	"mtm/coordinator/locks"
)

// This file lets the daemon look at the lock manager, and end a wait.

// LockState is the lock manager at one moment.
type LockState struct {
	Claims []locks.Claim                // of this node's sessions
	Since  map[mtm.LockTicket]time.Time // of those that wait
	Waits  []locks.Wait                 // of all nodes, if this one is the master
}

// lockQuestion is an event for the loop, which asks the state machine between two steps.
type lockQuestion struct {
	coordinator.Event
	answer chan LockState // has room for one
}

func (q lockQuestion) ask(n *coordinator.Node) {
	q.answer <- LockState{Claims: n.LockClaims(), Waits: n.LockWaits()}
}

// LockState asks the state machine.
func (e *Engine) LockState(ctx context.Context) (state LockState, err error) {
	if e.Status() == nil {
		return state, fmt.Errorf("node %d is not part of a running cluster", e.cfg.NodeID)
	}
	q := lockQuestion{answer: make(chan LockState, 1)}
	e.mail.post(q)
	select {
	case state = <-q.answer:
	case <-ctx.Done():
		return state, fmt.Errorf("node %d does not answer: %w", e.cfg.NodeID, ctx.Err())
	}
	state.Since = map[mtm.LockTicket]time.Time{}
	e.locks.mu.Lock()
	defer e.locks.mu.Unlock()
	for ticket, w := range e.locks.waiting {
		state.Since[ticket] = w.since
	}
	return state, nil
}

// Reservations is, by PostgreSQL process, the sessions of other nodes for which this node holds or awaits table locks.
func (e *Engine) Reservations() map[uint32]mtm.LockOwner {
	if m := e.current.Load(); m != nil {
		return m.applier.Reservations()
	}
	return nil
}

// MayDeadlock reports whether a session of this node has waited for the lock manager for so long, or its sessions have held tables.
func (e *Engine) MayDeadlock(waited time.Duration) bool {
	e.locks.mu.Lock()
	defer e.locks.mu.Unlock()
	for _, w := range e.locks.waiting {
		if time.Since(w.since) >= waited {
			return true
		}
	}
	return len(e.locks.tables) > 0 && time.Since(e.locks.tablesSince) >= waited
}

// FailLockWait makes the Acquire of a session return cause, and reports whether there was one.
func (e *Engine) FailLockWait(pid int32, cause *mtm.Error) bool {
	c := e.locks
	c.mu.Lock()
	defer c.mu.Unlock()
	for ticket, w := range c.waiting {
		if w.PID == uint32(pid) {
			delete(c.waiting, ticket)
			c.post(coordinator.WithdrawLock{Ticket: ticket})
			w.answer <- locks.Answer{Ticket: ticket, Err: cause}
			return true
		}
	}
	return false
}
