package capture

import (
	"time"

	"mtm"
)

// Nothing can slow down a client's large statement other than COPY, so the node's commits are prompt only if the walsender keeps up with it.
// When CPU time is short it does not: a Unix socket holds a millisecond of its output, and it blocks whenever mtmd is not scheduled. Sending the
// transaction ahead to the other nodes competes for that CPU time, and is not urgent. So that transfer is throttled while commits are late.

const (
	// lateCommit is how long a commit must have waited for decoding to count as late.
	lateCommit = 100 * time.Millisecond
	// lateReader is the average overrun of the reader's short pauses above which CPU time counts as short.
	lateReader = 300 * time.Microsecond
	// yieldFor is how long throttling lasts after a commit was last seen to be late.
	yieldFor = 250 * time.Millisecond
	// yieldTrickle is the slowdown while throttled: one growth step in this many is still reported, so that the peers' early start does not end
	// as idle.
	yieldTrickle = 16
	// catchUpSteps is how many growth steps are reported for each new one while there is no throttling.
	catchUpSteps = 2
)

// recordPauseOverrun adds late, the time by which a short pause has overrun, to the moving average b.late.
func (b *batching) recordPauseOverrun(late time.Duration) {
	average := b.late.Load()
	b.late.Store(average + (int64(late)-average)/16)
}

// commitsAreLate reports whether a commit has waited for decoding for longer than lateCommit.
func (c *Capture) commitsAreLate() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.expected {
		if time.Since(e.since) > lateCommit {
			return true
		}
	}
	return false
}

// follow starts to send a spill file ahead through Config.Follow, and returns y as a throttle in front of it. It returns nil if the file is not
// sent.
func (y *yielding) follow(spill string) mtm.Follower {
	if begin := y.capture.cfg.Follow; begin != nil {
		y.to = begin(spill)
	}
	if y.to == nil {
		return nil
	}
	return y
}

// settle reports all withheld growth of a spill file that has stopped growing. Each keepalive calls it, so it runs at least about once a second.
func (y *yielding) settle() {
	if time.Since(y.grown) > yieldFor {
		y.reportGrowth(len(y.unreportedSizes))
	}
}

// yielding is an mtm.Follower that throttles the early transfer of a spill file, by delaying the reports of its growth while local commits are
// late. It keeps the order of the events.
type yielding struct {
	capture         *Capture
	to              mtm.Follower
	unreportedSizes []int64 // the file's sizes that have not been reported yet, oldest first
	steps           int
	grown           time.Time // when the file last grew
	until           time.Time // when the throttling ends
}

// Grew implements mtm.Follower.
func (y *yielding) Grew(size int64) {
	y.unreportedSizes = append(y.unreportedSizes, size)
	now := time.Now()
	y.grown = now
	// While throttling lasts it hides the shortage of CPU time, so assume that the shortage persists.
	short := time.Duration(y.capture.batch.late.Load()) > lateReader || now.Before(y.until)
	if short && y.capture.commitsAreLate() {
		y.until = now.Add(yieldFor)
	}
	if !now.Before(y.until) {
		y.reportGrowth(catchUpSteps)
	} else if y.steps++; y.steps%yieldTrickle == 0 {
		y.reportGrowth(1)
	}
}

// RolledBack implements mtm.Follower.
func (y *yielding) RolledBack(subxid uint32) {
	y.reportGrowth(len(y.unreportedSizes))
	y.to.RolledBack(subxid)
}

// Ended implements mtm.Follower.
func (y *yielding) Ended(complete bool) {
	if complete {
		y.reportGrowth(len(y.unreportedSizes))
	}
	y.unreportedSizes = nil
	y.to.Ended(complete)
}

// reportGrowth reports up to steps withheld growth steps of the spill file to the follower, in one call.
func (y *yielding) reportGrowth(steps int) {
	if steps = min(steps, len(y.unreportedSizes)); steps > 0 {
		y.to.Grew(y.unreportedSizes[steps-1])
		y.unreportedSizes = y.unreportedSizes[steps:]
	}
}
