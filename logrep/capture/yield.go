package capture

import (
	"time"

	"mtm/internal/mtm"
)

// Each local commit waits until the walsender has decoded all earlier WAL, including that of a client's large statement, which mtm cannot slow down
// unless it is COPY. When CPU time is short, the walsender falls behind: a Unix socket holds a millisecond of its output, and it blocks whenever mtmd
// is not scheduled. Sending the large transaction to the other nodes before its commit competes for that CPU time, and is not urgent. So that
// transfer is throttled while commits wait for decoding for longer than lateCommit.

const (
	// lateCommit is how long a commit may wait for decoding. If one waits longer while CPU time is short, mtm throttles the sending of large,
	// uncommitted transactions to the other nodes.
	lateCommit = 100 * time.Millisecond
	// lateReader is by how much the brief sleeps of the replication stream's reader must overrun, on average, for the CPU to count as overloaded. The
	// sending of large, uncommitted transactions to the other nodes may then be throttled, to leave CPU time for decoding local commits.
	lateReader = 300 * time.Microsecond
	// yieldFor is how long the early transfer of a large, still running transaction to the other nodes stays throttled after a local commit was last
	// seen to wait too long for decoding.
	yieldFor = 250 * time.Millisecond
	// yieldTrickle is the factor by which the sending of a large, uncommitted transaction to the other nodes is slowed while local commits wait too
	// long for decoding. For this many newly decoded pieces one is still sent, so that those nodes do not abandon the transaction as idle.
	yieldTrickle = 16
	// catchUpSteps is how fast the sending of a large, uncommitted transaction to the other nodes catches up after throttling: this many pieces are
	// sent for each newly decoded one.
	catchUpSteps = 2
)

// recordPauseOverrun adds late, the time by which a brief sleep of the replication stream's reader has overrun, to a moving average. A high average
// shows that the CPU is overloaded, and lets mtm throttle the sending of large, uncommitted transactions.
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

// settle sends the other nodes the rest of a large, uncommitted transaction whose transfer was throttled in favor of local commits, once it has
// stopped growing for yieldFor. It is called at each keepalive message of the walsender, and so at least about once a second.
func (y *yielding) settle() {
	if time.Since(y.grown) > yieldFor {
		y.reportGrowth(len(y.unreportedSizes))
	}
}

// yielding throttles the transfer of a large, still running transaction to the other nodes, to leave CPU time for decoding local commits that are
// late. The wrapped mtm.Follower sends the file with the transaction's changes only up to the size reported to it, and yielding delays those reports.
// It keeps the order of the events.
type yielding struct {
	capture *Capture
	to      mtm.Follower
	// unreportedSizes has the size of the file with the transaction's changes after each append that has not been released for sending, oldest first.
	// The file is sent to the other nodes only up to the last released size, so releasing them slowly throttles the transfer.
	unreportedSizes []int64
	steps           int
	// grown is when the large, uncommitted transaction last had new changes. After a quiet period, all that throttling has held back is sent.
	grown time.Time
	// until is when throttling ends. A large transaction is sent to the other nodes while it runs, so that it commits sooner, but that is slowed
	// while local commits need the CPU time for decoding.
	until time.Time
}

// Grew implements mtm.Follower.
func (y *yielding) Grew(size int64) {
	y.unreportedSizes = append(y.unreportedSizes, size)
	now := time.Now()
	y.grown = now
	// The CPU counts as overloaded if the stream reader's sleeps overrun. Throttling hides that symptom, so assume that an overload persists
	// meanwhile.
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

// reportGrowth lets up to steps more pieces of a large, uncommitted transaction be sent to the other nodes, oldest first. Pieces are held back to
// leave CPU time for decoding local commits.
func (y *yielding) reportGrowth(steps int) {
	if steps = min(steps, len(y.unreportedSizes)); steps > 0 {
		y.to.Grew(y.unreportedSizes[steps-1])
		y.unreportedSizes = y.unreportedSizes[steps:]
	}
}
