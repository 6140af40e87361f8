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

// A walsender sends each row, and each begin and end of a transaction, by itself. Waking up for each costs more than all else that capture
// does, and slows the walsender down. So the stream is read in batches. Only a commit of this node is in a hurry, and Expect tells of it.

const (
	largeRows    = 256                   // a transaction with more is read in batches, whoever waits
	busyMessages = 64                    // after a batch of more, a long pause could fill the socket
	idlePause    = 20 * time.Millisecond // between batches while nothing is expected
)

// batching decides when the reader pauses.
type batching struct {
	on        atomic.Bool   // the stream has started: all before is questions and answers
	large     atomic.Bool   // the walsender is sending a large transaction
	streaming atomic.Bool   // another chunk of one may follow any moment
	late      atomic.Int64  // see gathered
	hurry     chan struct{} // something is expected
	overdue   *time.Timer   // has the writer of status updates look at what is expected; most is decoded before
}

// pause is how the reader goes on when it has read all that had arrived.
type pause int

const (
	pauseNone  pause = iota // it takes the next message as it comes
	pauseShort              // see socket.Pause.Gather
	pauseLong               // for up to idlePause, or until something is expected
)

// pauseAfter chooses the pause after a batch of so many messages.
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

// inBatches makes the connections that dial opens pause between batches.
func (c *Capture) inBatches(dial pgconn.DialFunc) pgconn.DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		timer, before := time.NewTimer(idlePause), c.heard.Load()
		return socket.Quiet(conn, func(p socket.Pause) {
			select {
			case <-c.batch.hurry: // pauseAfter sees what it was for
			default:
			}
			heard := c.heard.Load()
			switch c.pauseAfter(heard - before) {
			case pauseNone:
			case pauseShort:
				c.batch.gathered(p.Gather())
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

// expect is for the first transaction that is expected. It ends a long pause.
func (b *batching) expect() {
	b.overdue.Reset(expectFirst)
	await.Signal(b.hurry)
}

// follow notes where the stream is, after a message.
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
