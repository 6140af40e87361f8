package engine

import (
	"sync/atomic"
	"time"
)

// The clock of leases is read twice for each statement and for each batch of events, and takes a system call. time.Now needs none. Its
// monotonic reading runs with that clock, except while the machine sleeps; that time is added to its wall reading. So while those two
// have advanced alike since the clock was last read, the clock has advanced by as much.

// reading says that bootNanos was nanos just before the moment at.
type reading struct {
	at    time.Time
	nanos int64
}

var lastReading atomic.Pointer[reading]

const (
	// readingSlack is how far apart in time two clocks may be read.
	readingSlack = 500 * time.Microsecond
	// clockLag is how far clock.now can be behind, in milliseconds: twice readingSlack.
	clockLag = 1
)

// sinceBoot is bootNanos, or up to clockLag less.
func sinceBoot() int64 {
	now := time.Now()
	if r := lastReading.Load(); r != nil {
		if nanos, ok := r.after(now.Sub(r.at), time.Duration(now.UnixNano()-r.at.UnixNano())); ok {
			return nanos
		}
	}
	r := &reading{nanos: bootNanos()}
	if r.at = time.Now(); r.at.Sub(now) < readingSlack && time.Duration(r.at.UnixNano()-now.UnixNano()).Abs() < readingSlack {
		lastReading.Store(r)
	}
	return r.nanos
}

// after is the clock when that much monotonic and wall time have passed since r; false: they do not tell.
func (r *reading) after(monotonic, wall time.Duration) (nanos int64, ok bool) {
	return r.nanos + int64(monotonic), monotonic >= 0 && (wall-monotonic).Abs() < readingSlack
}
