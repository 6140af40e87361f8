package gateway

import (
	"context"
	"net"
	"runtime"
	"time"

	"golang.org/x/sync/semaphore"
)

// exits lets only a few PostgreSQL processes end at a time. A process needs milliseconds of a processor to end. When an application
// with 500 connections stops, all those processes together would keep mtmd from running, and the other nodes would exclude this one.
type exits struct {
	turns *semaphore.Weighted
	// patience is how long an ending session queues before its PostgreSQL process exits regardless. Only a few may exit at a time, because hundreds
	// of exits at once would starve mtmd of CPU.
	patience time.Duration
	// longest is how long an exiting PostgreSQL process may keep its turn (its slot among the few concurrent exits), before the next process gets it.
	longest time.Duration
}

func newExits() exits {
	return exits{turns: semaphore.NewWeighted(int64(2 * runtime.NumCPU())), patience: 10 * time.Second, longest: 50 * time.Millisecond}
}

// end sends Terminate to the PostgreSQL process behind backend, and closes backend. It first queues behind other ending sessions, so that only a few
// processes exit at a time. The channel ended is closed when PostgreSQL has closed its side, which is the last step of the process. When ctx is done,
// end waits for nothing.
func (e exits) end(ctx context.Context, backend net.Conn, ended <-chan struct{}) {
	defer func() { _ = backend.Close() }()
	select {
	case <-ended:
		return
	default:
	}
	queued, cancel := context.WithTimeout(ctx, e.patience)
	defer cancel()
	hasTurn := e.turns.Acquire(queued, 1) == nil
	_ = backend.SetWriteDeadline(time.Now().Add(lastWrite))
	_, _ = backend.Write([]byte{'X', 0, 0, 0, 4})
	if !hasTurn {
		return
	}
	defer e.turns.Release(1)
	select {
	case <-ended:
	case <-ctx.Done():
	case <-time.After(e.longest):
	}
}
