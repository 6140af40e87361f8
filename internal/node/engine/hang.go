package engine

import (
	"cmp"
	"time"

	"mtm"
	"mtm/coordinator"
)

const (
	hangSmall = time.Second
	hangLarge = 5 * time.Second // DDL and large transactions take their time
	hangTrips = 4               // round trips that are allowed on top
)

// Hang is a wait of this node's commits that is too long. The zero value is none.
type Hang struct {
	Waited time.Duration
	For    mtm.NodeSet
	Step   string // what they wait for, in words; empty: not known
	Large  bool   // no small commit is known to wait
}

// Hang tells whether commits hang, by s, the latest status. It waits neither for the event loop nor for PostgreSQL.
func (e *Engine) Hang(s coordinator.Status) Hang { return hangOf(s, e.gate.waits(time.Now())) }

// sessionWaits are the longest waits of sessions.
type sessionWaits struct {
	lease, permit, outcome time.Duration
	step                   string // of outcome
}

// waits leaves out a transaction that is not prepared: its statement may still run.
func (g *gate) waits(now time.Time) (w sessionWaits) {
	w.lease = g.lease.awaited()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.queued > 0 {
		w.permit = now.Sub(g.queueMoved)
	}
	for _, c := range g.waiting {
		if waited := now.Sub(c.prepared); !c.prepared.IsZero() && len(c.done) == 0 && waited > w.outcome {
			w.outcome, w.step = waited, awaited[c.reached]
		}
	}
	return w
}

// enqueue counts a session as waiting for a permit, until leave is called.
func (g *gate) enqueue() (leave func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.queued++; g.queued == 1 {
		g.queueMoved = time.Now()
	}
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.queued--
	}
}

// awaited is for how long the lease has lapsed, if a session waits for it.
func (l *lease) awaited() time.Duration {
	if now, end := l.clock.now(), l.end.Load(); l.waiting.Load() > 0 && end != 0 && end < now {
		return duration(now - end)
	}
	return 0
}

func duration(millis uint64) time.Duration { return time.Duration(millis) * time.Millisecond }

func hangOf(s coordinator.Status, w sessionWaits) Hang {
	self, members, travel := mtm.Nodes(s.ID), s.Generation.Members, hangTrips*duration(s.Reach)
	small, stall := hangSmall+travel, duration(s.Stall.Millis)
	if s.Stall.For == self { // the core counts from the permit, which may precede a long statement
		stall = min(stall, w.outcome)
	}
	switch {
	case stall >= small:
		return Hang{Waited: stall, For: s.Stall.For, Step: w.step}
	case s.InFlight > 0 && duration(s.Probe) >= hangSmall:
		return Hang{Waited: duration(s.Probe), For: self, Step: "a write in PostgreSQL or in the journal"}
	case w.permit >= small:
		return Hang{Waited: w.permit, For: cmp.Or(members.Minus(s.Online), s.Awaited, self), Step: "a permit"}
	case w.lease >= small:
		return Hang{Waited: w.lease, For: cmp.Or(members.Minus(self), self), Step: "a renewal of the lease"}
	case w.outcome >= hangLarge+travel:
		return Hang{Waited: w.outcome, For: cmp.Or(s.Awaited, self), Step: w.step, Large: true}
	}
	return Hang{}
}
