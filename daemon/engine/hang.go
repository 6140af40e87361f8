package engine

import (
	"cmp"
	"time"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

const (
	hangSmall = time.Second
	hangLarge = 5 * time.Second // hangLarge is the wait after which the status reports even DDL or a large transaction as a stuck commit.
	// hangTrips is how many round trips to the furthest peer are added to the wait after which a commit is reported as stuck.
	hangTrips = 4
)

// Hang describes how long, and for which nodes, this node's commits have been stuck. The zero value means that none is stuck.
type Hang struct {
	Waited time.Duration
	For    mtm.NodeSet
	Step   string // Step describes what the commits wait for, or is empty if that is not known.
	// Large is true if no small transaction is known to be stuck. The operator's warning then adds that DDL or a large one may need that long.
	Large bool
}

// Hang reports whether this node's commits are stuck. s must be the latest status. Hang waits neither for the event loop nor for PostgreSQL.
func (e *Engine) Hang(s coordinator.Status) Hang { return hangOf(s, e.gate.waits(time.Now())) }

// sessionWaits holds the longest current waits of sessions for the read lease, for a commit permit, and for a commit's outcome.
type sessionWaits struct {
	lease, permit, outcome time.Duration
	step                   string // step names, for the operator, what the longest-waiting commit lacks, such as "the votes of the other nodes".
}

// waits returns three durations, by which stuck commits are detected: how long sessions have now been waiting for the node's permission to serve
// reads (lease), for permission to begin a commit, and for a commit's outcome. The last ignores a transaction that is not prepared yet, since its
// statement may still be running.
func (g *gate) waits(now time.Time) (w sessionWaits) {
	w.lease = g.lease.awaited()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.queued > 0 {
		w.permit = now.Sub(g.queueMoved)
	}
	for _, c := range g.waiting {
		if waited := now.Sub(c.prepared); !c.prepared.IsZero() && len(c.done) == 0 && waited > w.outcome {
			w.outcome, w.step = waited, nextStepByPhase[c.reached]
		}
	}
	return w
}

// enqueue counts a session as waiting for permission to begin its commit, until leave is called. The count serves to detect stuck commits.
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

// awaited returns how long ago the read lease expired, if a session is waiting for its renewal, and 0 otherwise.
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
	// To judge whether a commit that waits for this node itself is stuck, count only the time since its PREPARE TRANSACTION. The state machine
	// counts from when the session got the transaction's GID, and a long statement may have run between the two.
	if s.Stall.For == self {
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

// LoginsHang tells the gateway to refuse new clients, since PostgreSQL would not answer them.
func (g *gate) LoginsHang() bool { return g.hang != nil && g.hang() }
