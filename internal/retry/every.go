package retry

import (
	"context"
	"time"
)

// Every calls do once in each period, the first time after one. It returns ctx's error.
func Every(ctx context.Context, period time.Duration, do func()) error {
	tick := time.NewTicker(period)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
			do()
		}
	}
}
