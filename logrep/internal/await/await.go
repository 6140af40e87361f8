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

// Revival wakes the goroutines that are waiting to retry a connection, as soon as PostgreSQL is available again.
type Revival struct {
	mu   sync.Mutex
	back chan struct{} // back is closed when PostgreSQL is available again. It is nil until a goroutine waits.
}

// Tell reports that PostgreSQL is available again, and wakes every goroutine in Wait.
func (r *Revival) Tell() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.back != nil {
		close(r.back)
		r.back = nil
	}
}

// Wait sleeps for d, or until Tell reports that PostgreSQL is available again. If ctx ends first, Wait returns ctx's error.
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

// Backoff sleeps before retry n, counted from 1, of an operation that PostgreSQL has refused temporarily.
func Backoff(ctx context.Context, n int) error { return Sleep(ctx, PauseBefore(n)) }

// PauseBefore returns the delay before retry n, which starts at 50 ms and doubles up to 2 s.
func PauseBefore(n int) time.Duration {
	return mtm.Backoff(50*time.Millisecond, 2*time.Second, n)
}

// Sleep waits for d or until ctx ends.
func Sleep(ctx context.Context, d time.Duration) error { return new(Revival).Wait(ctx, d) }

// Until waits until holds returns true, or returns ctx's error if ctx ends first. It polls, so use it only for rare waits.
func Until(ctx context.Context, holds func() bool) error {
	for n := 1; !holds(); n++ {
		if err := Sleep(ctx, mtm.Backoff(time.Millisecond, 8*time.Millisecond, n)); err != nil {
			return err
		}
	}
	return nil
}
