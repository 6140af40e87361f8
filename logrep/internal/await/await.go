package await

import (
	"context"
	"sync"
	"time"

	"mtm"
)

func Signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Revival wakes those who wait to try PostgreSQL again.
type Revival struct {
	mu   sync.Mutex
	back chan struct{} // closed when PostgreSQL is back; nil: nobody waits
}

// Tell says that PostgreSQL is back.
func (r *Revival) Tell() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.back != nil {
		close(r.back)
		r.back = nil
	}
}

// Wait waits for d, or until PostgreSQL is back, or ctx ends: then it returns its error.
func (r *Revival) Wait(ctx context.Context, d time.Duration) error {
	r.mu.Lock()
	if r.back == nil {
		r.back = make(chan struct{})
	}
	back := r.back
	r.mu.Unlock()
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-back:
	case <-t.C:
	}
	return nil
}

// Backoff waits before attempt n (from 1) of something that PostgreSQL refuses for now.
func Backoff(ctx context.Context, n int) error { return Sleep(ctx, PauseBefore(n)) }

// PauseBefore attempt n is 50 ms doubling to 2 s.
func PauseBefore(n int) time.Duration {
	return mtm.Backoff(50*time.Millisecond, 2*time.Second, n)
}

// Sleep waits for d or until ctx ends.
func Sleep(ctx context.Context, d time.Duration) error { return new(Revival).Wait(ctx, d) }

// Until returns when holds is true, or with the error of ctx. It polls, so it is for what is seldom waited for.
func Until(ctx context.Context, holds func() bool) error {
	for n := 1; !holds(); n++ {
		if err := Sleep(ctx, mtm.Backoff(time.Millisecond, 8*time.Millisecond, n)); err != nil {
			return err
		}
	}
	return nil
}
