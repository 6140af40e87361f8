package engine

import (
	"math"
	"sync/atomic"
	"time"
)

// ages translates between this node's wall clock and the ages of transactions, both in microseconds since 1970. The older of two wins a
// conflict, so by wall clocks alone a node that is a minute ahead would lose for a minute. Every node therefore counts by the foremost clock
// that it has heard of (Lamport, "Time, Clocks, and the Ordering of Events", rule IR2'). Only fairness depends on it. The zero value is ready.
type ages struct {
	lead atomic.Int64         // of that clock over this node's; it never shrinks
	skew func() time.Duration // how wrong a test wants this node's clock; nil: not at all
}

// maxAge is beyond every clock, and far from an overflow.
const maxAge = math.MaxInt64 / 2

func (a *ages) offset() int64 {
	if a.skew == nil {
		return a.lead.Load()
	}
	return a.lead.Load() + a.skew().Microseconds()
}

// of is the age of a transaction that began here at wall.
func (a *ages) of(wall uint64) uint64 { return wall + uint64(a.offset()) }

// wall is when a transaction of that age began, by this node's clock; 0 if age is 0, which stands for unknown, or no clock's.
func (a *ages) wall(age uint64) uint64 {
	if age == 0 || age > maxAge {
		return 0
	}
	return uint64(max(int64(age)-a.offset(), 0))
}

// witness notes that a transaction of that age has begun by now: what begins here later is younger. One goroutine calls it.
func (a *ages) witness(age uint64, now time.Time) {
	if early := int64(a.wall(age)) - now.UnixMicro(); early > 0 {
		a.lead.Add(early)
	}
}
