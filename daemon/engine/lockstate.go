package engine

import (
	"context"
	"fmt"
	"time"

	"mtm/coordinator"
	"mtm/coordinator/locks"
	"mtm/internal/mtm"
)

// This file lets the daemon inspect the lock manager, and cancel a session's wait for a lock.

// LockState is a snapshot of the cluster-wide lock manager, as this node sees it.
type LockState struct {
	Claims []locks.Claim                // Claims are the locks that this node's sessions hold or wait for.
	Since  map[mtm.LockTicket]time.Time // Since is when each of this node's waiting requests for a cluster-wide lock was made.
	// Waits lists which session waits for which in the whole cluster. It is empty except on the node that grants the locks (the lock master).
	Waits []locks.Wait
	Turns []TurnUse
}

// lockQuestion asks the event loop for a LockState, which the loop reads from the state machine between two steps.
type lockQuestion struct {
	coordinator.Event
	answer chan LockState // answer has capacity 1, so that the event loop never blocks on it.
}

func (q lockQuestion) ask(n *coordinator.Node) {
	q.answer <- LockState{Claims: n.LockClaims(), Waits: n.LockWaits()}
}

// LockState returns a snapshot of the lock manager, taken by the event loop.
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
	state.Since, state.Turns = map[mtm.LockTicket]time.Time{}, e.locks.turns.uses()
	e.locks.mu.Lock()
	defer e.locks.mu.Unlock()
	for ticket, w := range e.locks.waiting {
		state.Since[ticket] = w.since
	}
	return state, nil
}

// Reservations returns the sessions of other nodes for which this node holds or awaits table locks, keyed by the local backend that does so.
func (e *Engine) Reservations() map[uint32]mtm.LockOwner {
	if m := e.current.Load(); m != nil {
		return m.applier.Reservations()
	}
	return nil
}

// MayDeadlock reports whether a check for deadlocks across nodes is worthwhile: a session of this node has waited for a cluster-wide lock for at
// least waited, or its sessions have held table locks for that long without a break.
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

// FailLockWait makes the pending Acquire of session pid fail with cause, and reports whether the session was waiting for a lock.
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
