package engine

import (
	"errors"
	"sync"
	"time"

	"mtm/coordinator"
	"mtm/dmq"
)

// This file takes a running node out of the set of committing nodes (its generation) for planned work, such as mtmctl drain, and brings it back.

// maxLull is the longest that new commits are held back before a planned change of the cluster's membership, while the running ones end, so
// that the change aborts none.
const maxLull = 2 * time.Second

// lull returns the longest pause in commits before a planned generation change, in milliseconds (coordinator.Config.Lull). It is at most a
// quarter of the permit timeout, so that the paused commits do not time out.
func (e *Engine) lull() uint64 { return millis(min(maxLull, e.cfg.PermitTimeout/4)) }

// StepOut makes the node stop taking part in commits. A change of membership can abort the commits in flight, so the node first waits until the
// members have paused theirs, for patience at most. StepOut does not block: Status().Out shows when the node has left.
func (e *Engine) StepOut(patience time.Duration) {
	e.mail.post(coordinator.StepOut{Patience: millis(max(patience, 0))})
}

// Disconnect closes the links of a node that has stopped taking part in commits (StepOut). While connected, it would still be a Paxos acceptor for
// the other nodes' commits. Those records would pile up, because only a node that takes part in commits discards them.
func (e *Engine) Disconnect() {
	if m := e.current.Load(); m != nil {
		m.absence.set(m.Queue, &m.absence.drained, errors.New("the node is drained"))
	}
}

// StepIn undoes StepOut and Disconnect, so that the node recovers and rejoins. incarnation must be a number that the node has never used.
func (e *Engine) StepIn(incarnation uint64) {
	e.mail.post(coordinator.StepIn{Life: incarnation})
	if m := e.current.Load(); m != nil {
		m.absence.set(m.Queue, &m.absence.drained, nil)
	}
}

// absence holds the reasons why a node keeps its links to its peers closed. The links reopen when all reasons are nil.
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

// setUnable sets or clears a reason why this node cannot serve: its PostgreSQL is down, or its disk has a problem. While there is one, the node closes
// its connections to its peers. In a two-node cluster it also does not ask the tie-breaker (the referee) for permission to go on alone.
func (m *Member) setUnable(reason *error, why error) {
	a := &m.absence
	a.mu.Lock()
	*reason = why
	m.referee.pause(a.postgres != nil || a.disk != nil)
	a.mu.Unlock()
	a.set(m.Queue, reason, why)
}
