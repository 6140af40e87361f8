package capture

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/network/socket"
	"mtm/internal/process/retry"
	"mtm/logrep/internal/await"
)

// A walsender sends each row, and each begin and end of a transaction, as a separate message. Waking up for each costs more than all else that
// capture does, and slows the walsender down. So the stream's reader sleeps between batches, unless a local commit waits for decoding (Expect).

const (
	// largeRows is the row count above which a transaction is read from the replication stream in batches, even while a commit waits for decoding.
	largeRows = 256
	// busyMessages is the batch size above which the replication stream counts as busy. Its reader then pauses only briefly, or the socket could
	// fill.
	busyMessages = 64
	// idlePause is how long the reader of the replication stream sleeps between batches of messages while no commit waits for decoding.
	idlePause = 20 * time.Millisecond
)

// batching holds the state that decides when the reader of the replication stream sleeps to let messages accumulate, which saves CPU time.
type batching struct {
	on        atomic.Bool // replication has started; before that, the connection runs queries and must not pause
	large     atomic.Bool // the walsender is sending a large transaction
	streaming atomic.Bool // a streamed transaction is open, and more of it may come at any moment, so the stream's reader sleeps only briefly
	// late is a moving average, in nanoseconds, of how much the stream reader's brief sleeps overrun. A high value shows that the CPU is overloaded,
	// and lets mtm throttle the sending of large, uncommitted transactions.
	late atomic.Int64
	// hurry wakes the reader of the replication stream from its sleep between batches when a commit starts to wait for decoding.
	hurry chan struct{}
	// overdue fires if a commit still waits for decoding after a short time, and wakes the goroutine that sends status updates to the walsender. Most
	// commits are decoded before it fires.
	overdue *time.Timer
}

// pause is how the reader of the replication stream waits after it has read all messages that had arrived.
type pause int

const (
	pauseNone  pause = iota // read the next message as soon as it arrives
	pauseShort              // wait briefly, so that a few messages accumulate in the socket and are read together
	pauseLong               // sleep for up to idlePause, or until a commit waits for decoding
)

// pauseAfter chooses how long the reader of the replication stream sleeps after it has read the given number of messages in one go. Sleeping lets
// messages accumulate, which costs less CPU time than waking up for each, but it delays a commit that waits for decoding.
func (c *Capture) pauseAfter(messages uint64) pause {
	switch {
	case !c.batch.on.Load():
		return pauseNone
	case c.batch.large.Load():
		return pauseShort
	case c.awaited():
		return pauseNone
	case c.batch.streaming.Load() || messages > busyMessages:
		return pauseShort
	}
	return pauseLong
}

// inBatches wraps dial, so that a replication connection sleeps between reads. Reading several messages at once costs less CPU time.
func (c *Capture) inBatches(dial pgconn.DialFunc) pgconn.DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		timer, before := time.NewTimer(idlePause), c.heard.Load()
		return socket.Quiet(conn, func(p socket.Pause) {
			select {
			case <-c.batch.hurry:
				// Discard any earlier wake-up from a commit that began to wait for decoding. That commit may be done, and pauseAfter checks for
				// waiting commits itself.
			default:
			}
			heard := c.heard.Load()
			switch c.pauseAfter(heard - before) {
			case pauseNone:
			case pauseShort:
				c.batch.recordPauseOverrun(p.Gather())
			case pauseLong:
				p.Mute()
				timer.Reset(retry.Until(idlePause))
				select {
				case <-timer.C:
				case <-c.batch.hurry:
					timer.Stop()
				}
			}
			before = heard
		})
	}
}

// expect is called when a commit starts to wait for decoding, and no other commit does. It wakes the reader of the replication stream, which sleeps
// to save CPU time while no commit waits. It also starts a timer: if the commit is not decoded soon, a status update is sent to wake the walsender.
func (b *batching) expect() {
	b.overdue.Reset(expectFirst)
	await.Signal(b.hurry)
}

// follow records, after each replication message, whether the walsender is sending a large transaction and whether a streamed transaction is open.
// The stream's reader sleeps between reads, so as not to wake up for each message. In either case it sleeps only briefly, since many messages may
// come.
func (b *batching) follow(s *captureStream) {
	t := s.current()
	setIfChanged(&b.large, t != nil && t.rows > largeRows)
	setIfChanged(&b.streaming, len(s.streams) > 0)
}

func setIfChanged(flag *atomic.Bool, to bool) {
	if flag.Load() != to {
		flag.Store(to)
	}
}
