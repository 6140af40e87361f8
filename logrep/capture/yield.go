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
	// lateReader is the threshold for detecting a shortage of CPU time: the brief sleeps of the replication stream's reader overrun by more than this
	// on average.
	lateReader = 300 * time.Microsecond
	// yieldFor is how long the early transfer of a large, still running transaction to the other nodes stays throttled after a local commit was last
	// seen to wait too long for decoding.
	yieldFor = 250 * time.Millisecond
	// yieldTrickle is the factor by which the early transfer of a large transaction to the other nodes is slowed while local commits are late. One in
	// this many appends to its file is still passed on, so that those nodes do not abandon the transaction as idle.
	yieldTrickle = 16
	// catchUpSteps is how fast the early transfer of a large transaction to the other nodes catches up after throttling: this many delayed appends to
	// its file are passed on for each new append.
	catchUpSteps = 2
)

// recordPauseOverrun adds late, the time by which a brief sleep of the replication stream's reader has overrun, to a moving average. A high average
// shows that CPU time is short.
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

// follow starts to send the file with a large transaction's changes to the other nodes while the transaction still runs. It returns y, which
// throttles that transfer while local commits are late, or nil if the file is not sent early.
func (y *yielding) follow(spill string) mtm.Follower {
	if begin := y.capture.cfg.Follow; begin != nil {
		y.to = begin(spill)
	}
	if y.to == nil {
		return nil
	}
	return y
}

// settle lets the throttled transfer of a large transaction to the other nodes catch up completely, once the transaction's file has stopped growing.
// Each keepalive calls it, so it runs at least about once a second.
func (y *yielding) settle() {
	if time.Since(y.grown) > yieldFor {
		y.reportGrowth(len(y.unreportedSizes))
	}
}

// yielding throttles the transfer of a large, still running transaction to the other nodes while local commits wait too long for decoding. It wraps
// the mtm.Follower that sends the transaction's spill file, and delays the reports that the file has grown. It keeps the order of the events.
type yielding struct {
	capture *Capture
	to      mtm.Follower
	// unreportedSizes has the size of the transaction's spill file after each append that is not yet released for sending to the other nodes, oldest
	// first.
	unreportedSizes []int64
	steps           int
	// grown is when changes of the large transaction were last appended to its spill file.
	grown time.Time
	// until is when the transfer of the large transaction to the other nodes stops being throttled for the sake of local commits.
	until time.Time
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

// reportGrowth releases up to steps of the delayed appends to a large transaction's spill file for sending to the other nodes, in one call.
func (y *yielding) reportGrowth(steps int) {
	if steps = min(steps, len(y.unreportedSizes)); steps > 0 {
		y.to.Grew(y.unreportedSizes[steps-1])
		y.unreportedSizes = y.unreportedSizes[steps:]
	}
}
