package retry

import (
	"context"
	"time"
)

// epoch is where all periods begin. It differs between processes, so that nodes do not act in step.
var epoch = time.Now()

// Until is the time left to the next multiple of period. Loops that poll wait for so long, and so wake the process together: a wake-up
// costs more than most of them do.
func Until(period time.Duration) time.Duration {
	past := time.Since(epoch) % period
	return period - (past+period)%period // a test's clock may be before the epoch
}

// Pause waits for Until(period). It returns ctx's error.
func Pause(ctx context.Context, period time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(Until(period)):
	}
	return ctx.Err()
}

// Await asks done at once, and then at the end of each period. It reports whether done became true before ctx ended.
func Await(ctx context.Context, period time.Duration, done func() bool) bool {
	for !done() {
		if Pause(ctx, period) != nil {
			return false
		}
	}
	return true
}

// Every calls do at the end of each period, but for those that end while do runs. It returns ctx's error.
func Every(ctx context.Context, period time.Duration, do func()) error {
	for Pause(ctx, period) == nil {
		do()
	}
	return ctx.Err()
}
