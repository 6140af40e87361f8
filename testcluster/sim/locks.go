package main

import (
	"fmt"
	"slices"

	"mtm/coordinator"
	"mtm/coordinator/locks"
	"mtm/internal/mtm"
)

// Faults of the lock manager.
const (
	plantLockSurvives = "lock-survives-exclusion" // a node that was excluded keeps its locks
	plantLockTwice    = "lock-granted-twice"      // a new master grants before all members have reported
	plantLockReport   = "lock-reported-early"     // … or they report before a lost holder's commit is finished
	plantLockRelease  = "lock-released-early"     // a lock is released before its holder's commit is finished
)

var lockPlants = []string{plantLockSurvives, plantLockTwice, plantLockReport, plantLockRelease}

func lockPlant(name string) locks.Plant {
	return locks.Plant{
		SurvivesExclusion: name == plantLockSurvives, GrantsEarly: name == plantLockTwice,
		ReportsEarly: name == plantLockReport, ReleasesEarly: name == plantLockRelease,
	}
}

// lockWorkload has clients run transactions under cluster-wide locks, and asserts what they rely on. A holder relies on its lock
// whenever its node may answer it. From then on, no earlier holder in a conflicting mode relies on its own, and each transaction of such
// a holder is either committed on the new holder's node, or never commits.
type lockWorkload struct {
	w        *world
	chance   float64 // that a client takes a lock; 0: the nodes have no lock manager
	sessions []*lockSession
	counts   struct{ granted, denied, lost, kept int }
}

type lockState int

const (
	lockWaits lockState = iota
	lockHeld
	lockOver
)

// lockSession is a client's connection to one node, from its request for a lock to its release.
type lockSession struct {
	locks.Request
	c     *client
	n     *node
	state lockState
	gids  []mtm.GID // that got a permit under the lock

	usedIn    uint64       // the generation in which it last relied on the lock; 0: it has not yet
	successor *lockSession // the first conflicting holder after it
	visible   []mtm.GID    // of gids: were committed for the successor
}

func (s *lockSession) String() string {
	return fmt.Sprintf("%v of process %d on n%d (%v)", s.Key, s.PID, s.n.id, s.Mode)
}

func (s *lockSession) last() mtm.GID {
	if len(s.gids) == 0 {
		return mtm.GID{}
	}
	return s.gids[len(s.gids)-1]
}

// begin is asked before a client's transaction on n. false: the client waits, and its begin is called again.
func (l *lockWorkload) begin(c *client, n *node) bool {
	w := l.w
	if c.lock != nil {
		l.use(c.lock)
		return true
	}
	if !w.chance(l.chance) || w.turns.hasKey(c) { // the other order would deadlock, and no client here is chosen as a victim
		return true
	}
	id := len(l.sessions) + 1
	s := &lockSession{c: c, n: n, Request: locks.Request{
		Ticket: mtm.LockTicket(id), PID: uint32(c.id + 1), Try: w.chance(0.3), Mode: pick(w.rng, mtm.LockExclusive, mtm.LockExclusive, mtm.LockShare),
		Key: mtm.LockKey{Advisory: mtm.AdvisoryKey{ObjID: uint32(w.rng.IntN(2)), ObjSubID: 1}},
	}}
	c.lock, l.sessions = s, append(l.sessions, s)
	n.push(coordinator.AcquireLock{Request: s.Request})
	l.watch(s)
	w.turns.blocked(c, true)
	return false
}

// watch withdraws a request whose node does not serve, as the driver does, and sometimes one whose client is impatient. In the second
// phase a request on a node that serves must be answered.
func (l *lockWorkload) watch(s *lockSession) {
	l.w.after(l.w.between(1*ms, 1*second), func() {
		switch {
		case s.state != lockWaits:
		case !s.n.readable() && l.w.chance(0.5), !l.w.calm && l.w.chance(0.2):
			s.n.push(coordinator.WithdrawLock{Ticket: s.Ticket})
			l.end(s)
		default:
			l.watch(s)
		}
	})
}

func (l *lockWorkload) answered(a locks.Answer) {
	s := l.sessions[a.Ticket-1]
	switch {
	case s.state == lockHeld:
		l.w.fail("the request for %v is answered twice", s)
	case s.state == lockOver:
	case a.Granted:
		l.counts.granted++
		s.state = lockHeld
		l.w.turns.blocked(s.c, false)
		s.c.begin()
	case a.Err == nil && !s.Try:
		l.w.fail("%v is denied, and was no try", s)
	default:
		l.counts.denied++
		l.end(s)
	}
}

// end closes the session. A client that was waiting for the lock goes on.
func (l *lockWorkload) end(s *lockSession) {
	if s.state == lockWaits {
		l.w.turns.blocked(s.c, false)
		l.w.after(l.w.between(1*ms, 50*ms), s.c.begin)
	}
	s.state, s.c.lock = lockOver, nil
}

// pause is asked after a client's transaction, or when its node does not serve. It may release the lock, and gives how much longer than
// usual the client then stays idle.
func (l *lockWorkload) pause(c *client) uint64 {
	s, w := c.lock, l.w
	switch {
	case s == nil:
	case c.left == 0 || w.chance(0.4):
		l.release(s)
	case !w.calm && w.chance(0.4):
		return w.between(0, 1500*ms) // long enough to be excluded and to return
	}
	return 0
}

func (l *lockWorkload) release(s *lockSession) {
	after := s.last()
	if s.Ticket%2 == 0 {
		s.n.push(coordinator.ReleaseLock{PID: s.PID, Key: s.Key, Mode: s.Mode, After: after})
	} else {
		s.n.push(coordinator.ReleaseLocks{PID: s.PID, After: after})
	}
	l.end(s)
}

// lost ends the sessions that the state machine names, as the gateway does.
func (l *lockWorkload) lost(n *node, pids []uint32) {
	for _, s := range l.sessions {
		if s.n != n || s.state == lockOver || !slices.Contains(pids, s.PID) {
			continue
		}
		l.counts.lost++
		n.push(coordinator.ReleaseLocks{PID: s.PID, After: s.last()})
		l.end(s)
		if c := s.c; c.n != nil && c.gid.IsZero() {
			n.pg.kill(c.x, errShutdown)
		}
	}
}

func (l *lockWorkload) crashed(n *node) {
	for _, s := range l.sessions {
		if s.n == n && s.state != lockOver {
			l.end(s)
		}
	}
}

// use: the node answers the holder, which relies on its lock.
func (l *lockWorkload) use(s *lockSession) {
	if s.successor != nil {
		l.w.fail("%v is relied on after %v", s, s.successor)
	}
	first, gen := s.usedIn == 0, s.n.brain.Status().Generation.Num
	if !first && s.usedIn != gen {
		l.counts.kept++
	}
	if s.usedIn = gen; !first {
		return
	}
	for _, o := range l.sessions {
		if o != s && o.usedIn != 0 && o.Key == s.Key && o.Mode.Conflicts(s.Mode) {
			l.succeed(o, s)
		}
	}
}

func (l *lockWorkload) succeed(former, s *lockSession) {
	for _, gid := range former.gids {
		r := l.w.check.txns[gid]
		if r.committed != 0 && len(r.images) > 0 && !r.committed.Has(s.n.id) {
			l.w.fail("%v is granted, and its node lacks %s of the former holder, %v", s, gid, former)
		}
		if former.successor == nil && r.committed != 0 {
			former.visible = append(former.visible, gid)
		}
	}
	if former.successor == nil {
		former.successor = s
	}
}

// final: no holder has committed behind its successor's back.
func (l *lockWorkload) final() {
	for _, s := range l.sessions {
		for _, gid := range s.gids {
			if r := l.w.check.txns[gid]; s.successor != nil && r.committed != 0 && len(r.images) > 0 && !slices.Contains(s.visible, gid) {
				l.w.fail("%s was committed under %v, after %v was granted", gid, s, s.successor)
			}
		}
	}
}
