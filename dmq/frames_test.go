package dmq

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"mtm/internal/mtm"
	"mtm/proto"
	"mtm/proto/mtmpb"
)

// countedStream stands for gRPC, and counts the messages that it is given.
type countedStream struct {
	grpc.BidiStreamingClient[mtmpb.LinkFrame, mtmpb.LinkAck]
	messages int
}

func (s *countedStream) Send(f *mtmpb.LinkFrame) error {
	s.messages += len(f.GetMessages())
	return nil
}

func TestSenderWritesOnlyWhileThePeerKeepsUp(t *testing.T) {
	cfg := Config{Node: 1}
	cfg.fill()
	rpc, l := &countedStream{}, newLink(&cfg, 2, "unused", newRest())
	o := &outgoing{l: l, s: &stream{}, rpc: rpc}
	o.s.flush, l.up, l.out = o.flush, true, o.s
	send := func(bytes int) {
		m := mtm.Message{From: 1, To: 2, Body: mtm.Prepare{GID: mtm.GID{Origin: 1}, Payload: mtm.Payload{Data: make([]byte, bytes)}}}
		l.send(proto.EncodeMessage(m), bytes).flush()
	}

	send(1)
	send(unreadBytes)
	require.Equal(t, 2, rpc.messages)
	require.Empty(t, l.wake, "no other goroutine is needed")

	send(1)
	require.Equal(t, 2, rpc.messages, "gRPC might wait")
	require.Len(t, l.wake, 1)

	_, err := o.sendFrame(true)
	require.NoError(t, err)
	require.Equal(t, 3, rpc.messages)
	o.beaten(o.seq)
	send(1)
	require.Equal(t, 4, rpc.messages, "the peer has read all before the heartbeat")
}

// gRPC does not promise how much it buffers. If that falls below unreadBytes, this test hangs.
func TestSendDoesNotWaitForAFrozenPeer(t *testing.T) {
	for _, size := range []int{100, 20 << 10, 300 << 10} {
		a, b, _, toB := pair(t, func(c *Config) { c.RecvTimeout = time.Hour })
		toB.freeze()
		m := mtm.Message{To: 2, Body: mtm.Prepare{GID: mtm.GID{Origin: 1}, Payload: mtm.Payload{Data: make([]byte, size)}}}
		n := 4 * window / size
		for range n {
			a.Send(m)
		}
		toB.thaw()
		b.sink.waitMessages(t, n)
		require.Zero(t, a.Stats()[0].Downs)
	}
}
