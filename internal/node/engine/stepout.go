package engine

import (
	"errors"
	"sync"
	"time"

	"mtm/coordinator"
	"mtm/dmq"
)

// This file takes a running node out of its generation for planned work, and back.

// maxLull is the longest pause in commits before a planned change of generation.
const maxLull = 2 * time.Second

// lull is coordinator.Config.Lull: commits that wait for its end must not time out.
func (e *Engine) lull() uint64 { return millis(min(maxLull, e.cfg.PermitTimeout/4)) }

// StepOut has the node leave its generation when that aborts no commit, or after patience. Status().Out tells when it has.
func (e *Engine) StepOut(patience time.Duration) {
	e.mail.post(coordinator.StepOut{Patience: millis(max(patience, 0))})
}

// Disconnect closes the links of a node that has stepped out. It would otherwise keep an acceptance of every commit of the others.
func (e *Engine) Disconnect() {
	if m := e.current.Load(); m != nil {
		m.absence.set(m.Queue, &m.absence.drained, errors.New("the node is drained"))
	}
}

// StepIn undoes StepOut and Disconnect. incarnation must be a new one.
func (e *Engine) StepIn(incarnation uint64) {
	e.mail.post(coordinator.StepIn{Life: incarnation})
	if m := e.current.Load(); m != nil {
		m.absence.set(m.Queue, &m.absence.drained, nil)
	}
}

// absence is why a node's links are closed. They open when no reason is left.
type absence struct {
	mu                      sync.Mutex
	postgres, disk, drained error
}

func (a *absence) set(q *dmq.Queue, reason *error, why error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if *reason = why; why != nil {
		q.Suspend(why)
	} else if a.postgres == nil && a.disk == nil && a.drained == nil {
		q.Resume()
	}
}

// setUnable is set for a reason that also keeps the node from continuing alone, under the referee's grant.
func (m *Member) setUnable(reason *error, why error) {
	a := &m.absence
	a.mu.Lock()
	*reason = why
	m.referee.pause(a.postgres != nil || a.disk != nil)
	a.mu.Unlock()
	a.set(m.Queue, reason, why)
}
