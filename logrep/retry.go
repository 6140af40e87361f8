package logrep

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/internal/process/retry"
	"mtm/logrep/internal/await"
)

// Severity returns the level at which to log err. It is DEBUG if PostgreSQL is down or starting, which its monitor reports once, and otherwise WARN.
func Severity(err error) slog.Level {
	var dial *pgconn.ConnectError
	if errors.As(err, &dial) && (pgpool.SQLState(err) == mtm.CodeCannotConnect || errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ENOENT)) {
		return slog.LevelDebug
	}
	return slog.LevelWarn
}

// Backoff sleeps before attempt n to reach a PostgreSQL that may be down. It returns early when PostgreSQL is reported to be back, or ctx ends.
func (c Config) Backoff(ctx context.Context, n int) error {
	return c.Revival.Wait(ctx, await.PauseBefore(n))
}

// Retrying logs that an attempt at task has failed with err, and that another attempt will follow.
func (c Config) Retrying(task retry.Task, err error, attrs ...any) {
	task.FailedAs(c.Log, Severity(err), logkey.Err, err, attrs...)
}

// Revival wakes the goroutines that are waiting to retry a connection, as soon as PostgreSQL is available again. The zero value is ready to use.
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
