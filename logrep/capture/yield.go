package capture

import (
	"time"

	"mtm"
)

// Nothing can slow down a client's large statement other than COPY, so its node's commits are prompt only if the walsender keeps up with it. Where
// processors are short it does not: a Unix socket holds a millisecond of its output, and it stands still whenever mtmd gets no turn.
// Sending the transaction ahead to the other nodes competes for those turns, and can wait. So it yields while commits are late.

const (
	lateCommit   = 100 * time.Millisecond // that a commit has waited for the stream
	lateReader   = 300 * time.Microsecond // that the reader returns from a short pause, on average: processors are short
	yieldFor     = 250 * time.Millisecond // after a commit was last seen to be late
	yieldTrickle = 16                     // of so many steps of growth one is told all the same, lest the early start end as idle
	catchUpSteps = 2                      // told for each new one afterwards
)

// gathered notes that a short pause has ended so much later than it should.
func (b *batching) gathered(late time.Duration) {
	average := b.late.Load()
	b.late.Store(average + (int64(late)-average)/16)
}

// commitsAreLate reports whether a commit has waited long for the stream.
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

// follow begins to send a spill file ahead, as Config.Follow does; nil if nobody follows it.
func (y *yielding) follow(spill string) mtm.Follower {
	if begin := y.capture.cfg.Follow; begin != nil {
		y.to = begin(spill)
	}
	if y.to == nil {
		return nil
	}
	return y
}

// settle tells all of a file that has stopped growing. Each keepalive calls it, so about once a second at least.
func (y *yielding) settle() {
	if time.Since(y.grown) > yieldFor {
		y.tell(len(y.untold))
	}
}

// yielding is a follower that may tell of growth later. The order of what it tells stays.
type yielding struct {
	capture *Capture
	to      mtm.Follower
	untold  []int64 // sizes
	steps   int
	grown   time.Time // last
	until   time.Time // it yields
}

// Grew implements mtm.Follower.
func (y *yielding) Grew(size int64) {
	y.untold = append(y.untold, size)
	now := time.Now()
	y.grown = now
	short := time.Duration(y.capture.batch.late.Load()) > lateReader || now.Before(y.until) // yielding hides the shortage
	if short && y.capture.commitsAreLate() {
		y.until = now.Add(yieldFor)
	}
	if !now.Before(y.until) {
		y.tell(catchUpSteps)
	} else if y.steps++; y.steps%yieldTrickle == 0 {
		y.tell(1)
	}
}

// RolledBack implements mtm.Follower.
func (y *yielding) RolledBack(subxid uint32) {
	y.tell(len(y.untold))
	y.to.RolledBack(subxid)
}

// Ended implements mtm.Follower.
func (y *yielding) Ended(complete bool) {
	if complete {
		y.tell(len(y.untold))
	}
	y.untold = nil
	y.to.Ended(complete)
}

// tell tells of the next steps of growth, as far as there are any.
func (y *yielding) tell(steps int) {
	if steps = min(steps, len(y.untold)); steps > 0 {
		y.to.Grew(y.untold[steps-1])
		y.untold = y.untold[steps:]
	}
}
