package gateway

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/semaphore"
)

// endingProcess stands for a PostgreSQL process whose session is over.
type endingProcess struct {
	told  chan []byte // what it has received, once that is a whole Terminate message
	ended chan struct{}
}

func endProcess(ctx context.Context, e exits) endingProcess {
	p := endingProcess{told: make(chan []byte, 1), ended: make(chan struct{})}
	ours, theirs := net.Pipe()
	go e.end(ctx, ours, p.ended)
	go func() {
		message := make([]byte, 5)
		if _, err := io.ReadFull(theirs, message); err == nil {
			p.told <- message
		}
	}()
	synctest.Wait()
	return p
}

func TestProcessesEndInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, began := exits{turns: semaphore.NewWeighted(1), patience: 90 * time.Second, longest: time.Minute}, time.Now()
		toldAfter := func(p endingProcess) time.Duration {
			require.Equal(t, "X\x00\x00\x00\x04", string(<-p.told))
			return time.Since(began)
		}
		first, hung, third, fourth := endProcess(t.Context(), e), endProcess(t.Context(), e), endProcess(t.Context(), e), endProcess(t.Context(), e)
		require.Zero(t, toldAfter(first))
		require.Empty(t, hung.told, "the first process has not ended")

		stopped, stop := context.WithCancel(t.Context())
		stop()
		require.Zero(t, toldAfter(endProcess(stopped, e)), "a node that stops has its own pace")

		close(first.ended)
		require.Zero(t, toldAfter(hung))
		require.Equal(t, e.longest, toldAfter(third), "a process that hangs loses its turn")
		require.Equal(t, e.patience, toldAfter(fourth))
	})
}
