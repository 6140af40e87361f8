package dmq

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"mtm/proto"
	"mtm/proto/mtmpb"
)

// outgoing is the stream to a peer while it lasts.
type outgoing struct {
	l       *link
	s       *stream
	rpc     grpc.BidiStreamingClient[mtmpb.LinkFrame, mtmpb.LinkAck]
	silence *silence
	due     chan struct{} // it is time for a heartbeat

	sending  sync.Mutex // held while a frame is made and sent; it guards this group
	messages []*mtmpb.Message
	tick     *time.Timer // signals due
	seq      uint64      // of the last heartbeat
	beatAt   time.Time   // when that was sent

	mu      sync.Mutex
	beats   []beat // sent and not acknowledged, ascending
	written int    // bytes of all frames
	taken   int    // of those, what the peer has certainly read
}

type beat struct {
	seq     uint64
	at      time.Time
	written int // up to the end of its frame
}

// connect dials the peer and serves the stream until it ends. established: both sides had agreed on it.
func (l *link) connect(ctx context.Context) (established bool, err error) {
	cc, closeConn, err := l.dialBy(ctx, connectTimeout, l.reachAnew)
	if err != nil {
		return false, err
	}
	defer closeConn()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	o := &outgoing{l: l, s: &stream{cancel: cancel, done: ctx.Done()}, due: make(chan struct{}, 1)}
	o.s.flush = o.flush
	o.silence = newSilence(l.cfg.RecvTimeout, func() {
		err := fmt.Errorf("no answer for %v", l.cfg.RecvTimeout)
		l.downIf(o.s, err)
		cancel(err)
	})
	defer o.silence.stop()
	if o.rpc, err = mtmpb.NewPeerClient(cc).Link(ctx); err != nil {
		return false, cause(ctx, err)
	}
	o.silence.heard() // the call has waited a round trip for the peer's HTTP/2 settings, and the greeting takes another
	if err := o.greet(); err != nil {
		return false, cause(ctx, err)
	}
	defer l.ended(o.s)
	g := errgroup.Group{}
	g.Go(func() error { err := o.write(ctx); cancel(err); return err })
	g.Go(func() error { err := o.read(); cancel(err); return err })
	g.Wait()
	return true, context.Cause(ctx)
}

// cause prefers what ended ctx to what gRPC made of it.
func cause(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// greet says Hello and takes the Welcome.
func (o *outgoing) greet() error {
	l := o.l
	mine, first := l.hello()
	mark := l.cfg.Mark()
	err := o.rpc.Send(&mtmpb.LinkFrame{Hello: &mtmpb.Hello{
		Version: proto.WireVersion, Cluster: l.cfg.Cluster, From: uint32(l.cfg.Node), To: uint32(l.node),
		End: mine.encode(), First: first, Member: mark.ID, Record: mark.Record, Features: uint64(proto.Supported),
	}})
	if err != nil && !errors.Is(err, io.EOF) { // EOF: Recv knows why
		return err
	}
	answer, err := o.rpc.Recv()
	if err != nil {
		return err
	}
	w := answer.GetWelcome()
	if w == nil || w.Version < proto.MinWireVersion || w.Version > proto.WireVersion {
		return fmt.Errorf("peer speaks version %d, this daemon %d to %d", w.GetVersion(), proto.MinWireVersion, proto.WireVersion)
	}
	o.silence.heard()
	return l.welcomed(o.s, mine, decodeEnd(w.End), w.Received)
}

// read takes the acknowledgements.
func (o *outgoing) read() error {
	for {
		a, err := o.rpc.Recv()
		if err != nil {
			return err
		}
		o.silence.heard()
		if a.Received > 0 {
			if err := o.l.acked(o.s, a.Received); err != nil {
				return err
			}
		}
		if a.Heartbeat > 0 {
			o.beaten(a.Heartbeat)
		}
	}
}

// beaten notes that the peer has heartbeat seq.
func (o *outgoing) beaten(seq uint64) {
	o.mu.Lock()
	var at time.Time
	for len(o.beats) > 0 && o.beats[0].seq <= seq {
		at, o.taken = o.beats[0].at, o.beats[0].written
		o.beats = o.beats[1:]
	}
	o.mu.Unlock()
	if !at.IsZero() {
		o.l.heartbeatAcked(o.s, at)
	}
}
