package engine

import (
	"sync/atomic"
	"time"
)

// glance compares a clock with a moment, mostly without a system call: a lease is looked at twice for each statement.
//
// time.Now needs none. Its monotonic reading runs with the clock, except while the machine sleeps; that time is added to its wall reading.
// So while those two have advanced alike since the clock was last read, the clock has advanced by as much. Otherwise it is read again.
type glance struct{ last atomic.Pointer[reading] }

// reading says that the clock was below ms at the moment at.
type reading struct {
	at time.Time
	ms uint64
}

// glanceSlack is by how much the two readings of time.Now may differ, which are not taken at the same instant.
const glanceSlack = time.Millisecond

// before reports whether c.now() < end.
func (g *glance) before(c clock, end uint64) bool {
	t := time.Now()
	if r := g.last.Load(); r != nil && r.surelyBefore(t.Sub(r.at), time.Duration(t.UnixNano()-r.at.UnixNano()), end) {
		return true
	}
	now := c.now()
	g.last.Store(&reading{at: t, ms: now + 1})
	return now < end
}

// surelyBefore reports whether the clock must be below end, when that much monotonic and wall time have passed since r.
func (r *reading) surelyBefore(monotonic, wall time.Duration, end uint64) bool {
	return monotonic >= 0 && (wall-monotonic).Abs() < glanceSlack && r.ms+millis(monotonic+2*glanceSlack)+1 < end
}
