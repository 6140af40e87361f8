package await

import (
	"context"
	"time"

	"mtm/internal/mtm"
)

func Signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Backoff sleeps before retry n, counted from 1, of an operation that PostgreSQL has refused temporarily.
func Backoff(ctx context.Context, n int) error { return Sleep(ctx, PauseBefore(n)) }

// PauseBefore returns the delay before retry n, which starts at 50 ms and doubles up to 2 s.
func PauseBefore(n int) time.Duration {
	return mtm.Backoff(50*time.Millisecond, 2*time.Second, n)
}

// Sleep waits for d or until ctx ends.
func Sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
		return nil
	}
}

// Until waits until holds returns true, or returns ctx's error if ctx ends first. It polls, so use it only for rare waits.
func Until(ctx context.Context, holds func() bool) error {
	for n := 1; !holds(); n++ {
		if err := Sleep(ctx, mtm.Backoff(time.Millisecond, 8*time.Millisecond, n)); err != nil {
			return err
		}
	}
	return nil
}
