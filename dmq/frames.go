package dmq

import (
	"context"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"mtm/proto/mtmpb"
)

// unreadBytes is half of what gRPC buffers for a stream before its Send waits.
const unreadBytes = 32 << 10

// flush sends what is queued in the caller's goroutine, and never waits: behind a peer that reads slowly, it leaves the work to write.
func (o *outgoing) flush() {
	if !o.sending.TryLock() {
		signal(o.l.wake)
		return
	}
	defer o.sending.Unlock()
	if o.unread() >= unreadBytes {
		signal(o.l.wake)
	} else if _, err := o.sendFrame(false); err != nil {
		o.s.cancel(err)
	}
}

// write sends heartbeats, and what flush has left.
func (o *outgoing) write(ctx context.Context) error {
	for due := true; ; {
		o.sending.Lock()
		sent, err := o.sendFrame(due)
		o.sending.Unlock()
		if err != nil {
			return err
		}
		if due = false; sent {
			select {
			case <-o.due:
				due = true
			default:
			}
			continue
		}
		select {
		case <-o.l.wake:
		case <-o.due:
			due = true
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// sendFrame sends what is queued, up to a frame's size, and a heartbeat if one is due; sending is held.
func (o *outgoing) sendFrame(due bool) (sent bool, err error) {
	var frame mtmpb.LinkFrame
	o.messages, frame.First = o.l.take(o.s, o.messages[:0])
	defer clear(o.messages)
	frame.Messages = o.messages
	state := o.l.takeUrgent(o.s)
	// What is urgent comes about as often as heartbeats do: it takes one along, and the next tick needs none.
	if (due || state != nil) && time.Since(o.beatAt) >= o.l.cfg.HeartbeatInterval/2 {
		o.seq, o.beatAt = o.seq+1, time.Now()
		o.tick = postpone(o.tick, o.nextBeat(state != nil && len(o.messages) == 0), func() { signal(o.due) })
		frame.Heartbeat = &mtmpb.Heartbeat{Seq: o.seq, Record: o.l.cfg.Mark().Record, State: state}
	} else if state != nil {
		frame.Heartbeat = &mtmpb.Heartbeat{State: state} // without a number: it wants no answer
	}
	if len(frame.Messages) == 0 && frame.Heartbeat == nil {
		return false, nil
	}
	o.count(&frame)
	return true, o.rpc.Send(&frame)
}

// nextBeat is the time after a heartbeat at which the stream sends one by itself. If urgent messages take them along, it waits for the next
// of those a while longer, since a node that rests sends them less often.
func (o *outgoing) nextBeat(takenAlong bool) time.Duration {
	if takenAlong {
		return min(3*o.l.cfg.HeartbeatInterval, o.l.cfg.RecvTimeout/2)
	}
	return o.l.cfg.HeartbeatInterval
}

// count notes a frame before it is sent: a lease must not count from later.
func (o *outgoing) count(frame *mtmpb.LinkFrame) {
	const header = 5 // of a gRPC message
	size := header + protobuf.Size(frame)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.written += size
	if frame.Heartbeat.GetSeq() > 0 {
		o.beats = append(o.beats, beat{o.seq, o.beatAt, o.written})
	}
}

// unread is at least the bytes that were sent, and that the peer has not read.
func (o *outgoing) unread() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.written - o.taken
}
