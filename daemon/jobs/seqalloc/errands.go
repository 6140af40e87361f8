package seqalloc

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/daemon/localpg"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/retry"
)

// errandIdle is how long a session that was opened for errands stays without one.
const errandIdle = 5 * time.Second

// errand is other work in the allocator's session.
type errand func(context.Context, *pgx.Conn)

var errSessionLost = errors.New("the allocator's session was lost")

// inSession runs work in the allocator's session. Work that has begun goes on when ctx ends, since it may be committing.
func inSession[T any](ctx context.Context, b *Blocks, work func(context.Context, *pgx.Conn) (T, error)) (none T, _ error) {
	var result T
	done := make(chan error, 1)
	run := func(ctx context.Context, conn *pgx.Conn) {
		var err error
		result, err = work(ctx, conn)
		done <- err
	}
	select {
	case b.errands <- run:
	case <-ctx.Done():
		return none, ctx.Err()
	}
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

// runErrands serves them until the allocator needs its own session (Config.OnDemand), in one that is open only while they come.
func (b *Blocks) runErrands(ctx context.Context) error {
	var conn *pgx.Conn
	var idle <-chan time.Time
	hangUp := func() {
		if conn != nil {
			localpg.CloseNow(conn)
		}
		conn, idle = nil, nil
	}
	defer hangUp()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-b.needed:
			return nil
		case <-idle:
			hangUp()
		case run := <-b.errands:
			for conn == nil || conn.IsClosed() {
				var err error
				if conn, err = b.cfg.Connect(ctx, pgpool.Numbers); err != nil && retry.Pause(ctx, localpg.Retry) != nil {
					return ctx.Err()
				}
			}
			run(ctx, conn)
			idle = time.After(errandIdle)
		}
	}
}
