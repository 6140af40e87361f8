package tablelock

import (
	"context"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/plan"
)

// DETACH PARTITION CONCURRENTLY runs as a plain DETACH, in one transaction on all nodes. It must not keep writers in a queue behind it
// while it waits for a long transaction. So it asks for its tables for a moment only, again and again.

const (
	// gentlePatience is how long it waits for the other nodes, and then for this one. Together that is less than the time for which a
	// reservation lets all writers pass.
	gentlePatience = 100 * time.Millisecond
	gentlePause    = 400 * time.Millisecond
)

var (
	errImpatient = &mtm.Error{Code: "55P03", Msg: "the tables are in use"}

	tryLocks = plan.Declare("try_locks", "SELECT mtm.try_locks($1::pg_catalog.text[], $2::pg_catalog.text)")
)

// lockGently is lockStep for such a statement. It also takes the locks here.
func (f *Feature) lockGently(ctx context.Context, c plan.Conn, want lockPlan) *mtm.Error {
	if want.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, want.timeout, want.expired)
		defer cancel()
	}
	want.timeout, want.expired, want.gentle = gentlePatience, errImpatient, true
	var commands []string
	for _, table := range want.tables {
		if table.Lockable {
			commands = append(commands, table.lockSQL())
		}
	}
	for step := len(f.steps); ; {
		e := f.lockStep(ctx, c, want)
		if e != nil && e != errImpatient {
			return e
		}
		ask := plan.Ping // which keeps the session from its timeout
		if e == nil {
			ask = tryLocks.With(plan.Array(commands), gentlePatience.String())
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
