package tablelock

import (
	"context"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/plan"
)

// DETACH PARTITION CONCURRENTLY runs as a plain DETACH, in one transaction on all nodes. The statement must not keep writers queued behind it
// while it waits for a long transaction. Therefore it locks "gently": it waits for its table locks only briefly, pauses, and tries again.

const (
	// gentleLockTimeout is how long one attempt of DETACH PARTITION CONCURRENTLY waits for its table locks on the other nodes, and then again on this
	// node. For its first 250 ms, a lock on another node is released for any replicated write that it blocks. Both waits together are shorter, so an
	// attempt does not hold up those writers.
	gentleLockTimeout = 100 * time.Millisecond
	gentlePause       = 400 * time.Millisecond
)

var (
	errTablesInUse = &mtm.Error{Code: "55P03", Msg: "the tables are in use"}

	tryLocks = plan.Declare("try_locks", "SELECT mtm.try_locks($1::pg_catalog.text[], $2::pg_catalog.text)")
)

// lockGently locks the tables of DETACH PARTITION CONCURRENTLY on all nodes. It makes short attempts, with pauses in between, so that writers do not
// queue behind it. Unlike lockStep, which serves other statements, it also locks the tables on this node.
func (f *Feature) lockGently(ctx context.Context, c plan.Conn, want lockPlan) *mtm.Error {
	if want.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, want.timeout, want.expired)
		defer cancel()
	}
	want.timeout, want.expired, want.gentle = gentleLockTimeout, errTablesInUse, true
	var commands []string
	for _, table := range want.tables {
		if table.Lockable {
			commands = append(commands, table.lockSQL())
		}
	}
	for step := len(f.steps); ; {
		e := f.lockStep(ctx, c, want)
		if e != nil && e != errTablesInUse {
			return e
		}
		ask := plan.Ping // any query resets the session's idle timeout
		if e == nil {
			ask = tryLocks.With(plan.Array(commands), gentleLockTimeout.String())
		}
		if locked, e := c.Probe(ask); e != nil || locked == "t" {
			return e
		}
		f.keep(step)
		if e := c.Await(ctx, plan.Wait{Run: pause}); e != nil {
			return e
		}
	}
}

func pause(ctx context.Context) *mtm.Error {
	select {
	case <-ctx.Done():
	case <-time.After(gentlePause):
	}
	return nil
}
