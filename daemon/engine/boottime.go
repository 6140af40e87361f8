package engine

import (
	"sync/atomic"
	"time"
)

// The lease clock (bootNanos) is read twice for each statement and for each batch of events, and costs a system call. time.Now needs none. Its
// monotonic reading advances with the lease clock, except while the machine is suspended; that time shows only in its wall reading. So as long as
// both readings have advanced equally since the lease clock was last read, the lease clock has advanced by the same amount.

// reading is a cached reading of the clock that counts from boot (bootNanos): nanos was read just before the time at. Later values are extrapolated
// from it, to save a system call.
type reading struct {
	at    time.Time
	nanos int64
}

var lastReading atomic.Pointer[reading]

const (
	// readingSlack is how far Go's monotonic and wall clocks may drift apart before the cached reading of the boot clock is discarded, as after a
	// suspend. It also bounds how long taking that reading may last.
	readingSlack = 500 * time.Microsecond
	// clockLag is how many milliseconds the clock for read leases (clock.now) can be behind, because it is extrapolated from a cached reading.
	// It is twice readingSlack.
	clockLag = 1
)

// sinceBoot returns the nanoseconds since boot like bootNanos, but usually without a system call. The result may be up to clockLag too low.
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

// after extrapolates the boot clock from r, given the monotonic and the wall time that have passed since. ok is false if the two disagree, as
// after a suspend, so that the clock must be read again.
func (r *reading) after(monotonic, wall time.Duration) (nanos int64, ok bool) {
	return r.nanos + int64(monotonic), monotonic >= 0 && (wall-monotonic).Abs() < readingSlack
}
