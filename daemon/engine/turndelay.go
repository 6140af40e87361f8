package engine

import (
	"time"

	"mtm/internal/mtm"
)

// This file tells the operator of turns that come slowly, as they do over distant links.

// A wait of slowTurn is reported for slowTurnFor. One open transaction on each of two other nodes causes less.
const slowTurn, slowTurnFor = 2 * time.Second, 10 * time.Second

// TurnDelay is a long wait for the turn, during which other nodes wrote. Its zero value means that there was none.
type TurnDelay struct {
	Waited time.Duration
	Writer mtm.NodeID // the last of those nodes
}

// turnDelays is guarded by its turnDriver's mutex.
type turnDelays struct {
	writer  mtm.NodeID
	wroteAt time.Time
	last    TurnDelay
	lastAt  time.Time
}

// measure looks at a wait that has begun at the given time, and may be over.
func (t *turnDelays) measure(began time.Time) {
	if waited := time.Since(began); waited >= slowTurn && t.wroteAt.After(began) {
		t.last, t.lastAt = TurnDelay{waited, t.writer}, time.Now()
	}
}

func (t *turnDelays) recent() TurnDelay {
	if time.Since(t.lastAt) > slowTurnFor {
		return TurnDelay{}
	}
	return t.last
}

// TurnDelay returns a recent delay: the longest among the databases. It takes time in proportion to the sessions that wait.
func (e *Engine) TurnDelay() (longest TurnDelay) {
	a := e.locks.turns
	a.mu.RLock()
	defer a.mu.RUnlock()
	for _, d := range a.drivers {
		d.mu.Lock()
		for _, w := range d.waits {
			d.delays.measure(w.began)
		}
		if recent := d.delays.recent(); recent.Waited > longest.Waited {
			longest = recent
		}
		d.mu.Unlock()
	}
	return longest
}
