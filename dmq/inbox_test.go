package dmq

import (
	"context"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// runDeliver runs the inbox's own goroutine until the test ends.
func runDeliver(t *testing.T, b *inbox, s Sink) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { b.deliver(ctx, 2, s) })
	t.Cleanup(func() { cancel(); wg.Wait() })
}

func TestReaderDeliversMessagesItself(t *testing.T) {
	b, s := newInbox(100), newSink()
	b.add(event{message: msg(1, 1), size: 60}, event{message: msg(1, 2), size: 60})
	b.deliverMessages(s)
	require.Equal(t, []uint64{1, 2}, numbers(s.all))
	require.Zero(t, b.bytes)
	require.Empty(t, b.filled, "no other goroutine is woken")
}

func TestMessagesStayBehindPeerUp(t *testing.T) {
	b, s := newInbox(100), newSink()
	b.put(event{up: true})
	b.add(event{message: msg(1, 1)})
	b.deliverMessages(s)
	require.Empty(t, s.all)
	runDeliver(t, b, s)
	require.True(t, s.waitMessages(t, 1)[0].up)
}

func TestMessagesStayBehindACallUnderWay(t *testing.T) {
	b, s := newInbox(100), newSink()
	b.add(event{message: msg(1, 1)})
	batch := b.claim(true)
	b.add(event{message: msg(1, 2)})
	b.deliverMessages(s)
	require.Empty(t, s.all)
	b.release(batch)
	runDeliver(t, b, s)
	require.Equal(t, []uint64{2}, numbers(s.waitMessages(t, 1)))
}
