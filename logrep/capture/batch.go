package capture

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/base/retry"
	"mtm/internal/base/socket"
	"mtm/logrep/internal/await"
)

// A walsender sends each row, and each begin and end of a transaction, as a separate message. Waking up for each costs more than all else that
// capture does, and slows the walsender down. So the stream is read in batches. Only a commit of this node is urgent, and Expect announces it.

const (
	largeRows    = 256                   // a transaction with more rows is read in batches even if a commit waits
	busyMessages = 64                    // after a batch of more messages, a long pause could fill the socket
	idlePause    = 20 * time.Millisecond // the pause between batches while no commit waits for decoding
)

// batching holds the state that decides when the reader of the replication stream pauses between batches.
type batching struct {
	on        atomic.Bool   // replication has started; before that, the connection runs queries and must not pause
	large     atomic.Bool   // the walsender is sending a large transaction
	streaming atomic.Bool   // a streamed transaction is open, so its next chunk may come at any moment
	late      atomic.Int64  // the moving average, in nanoseconds, of how late short pauses end
	hurry     chan struct{} // ends a long pause when a commit starts to wait for decoding
	overdue   *time.Timer   // wakes the sender of status updates to check on waiting commits; most are decoded before it fires
}

// pause is how the reader of the replication stream waits after it has read all messages that had arrived.
type pause int

const (
	pauseNone  pause = iota // read the next message as soon as it arrives
	pauseShort              // let a few messages accumulate; see socket.Pause.Gather
	pauseLong               // sleep for up to idlePause, or until a commit waits for decoding
)

// pauseAfter chooses how the reader pauses after a batch with the given number of messages.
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

// inBatches wraps dial, so that reads on its connections pause between batches.
func (c *Capture) inBatches(dial pgconn.DialFunc) pgconn.DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		timer, before := time.NewTimer(idlePause), c.heard.Load()
		return socket.Quiet(conn, func(p socket.Pause) {
			select {
			case <-c.batch.hurry: // drop a stale signal: pauseAfter checks for waiting commits itself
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

// expect is called when a commit starts to wait for decoding, and no other commit does. It starts the overdue timer, and ends a long pause.
func (b *batching) expect() {
	b.overdue.Reset(expectFirst)
	await.Signal(b.hurry)
}

// follow updates the flags large and streaming from the state of stream s. It is called after each message.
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
