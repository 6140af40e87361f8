package tablelock

import (
	"context"
	"strconv"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/sql/gateway/internal/plan"
)

// DETACH PARTITION CONCURRENTLY runs as a plain DETACH, in one transaction on all nodes. The statement must not keep other sessions queued behind it
// while it waits for a long transaction. Therefore it locks "gently", in attempts of limited length. After a failed attempt it waits, outside the
// queue, until the transactions that use the tables have ended. If all of them were short, the next attempt is long enough to outlast their like.

const (
	// briefAttempt is how long the first attempt waits for its table locks on the other nodes, and then again on this node. For its first 250 ms, a
	// lock on another node is released for any replicated write that it blocks. Both waits together are shorter, so the attempt fails no writer.
	briefAttempt = 100 * time.Millisecond
	// headStart is how long a longer attempt waits for the other nodes alone, so that their writers can still commit. Then it queues on this node too,
	// so that local writers wait, instead of failing at the other nodes.
	headStart = 150 * time.Millisecond
	// longestShort is the longest transaction that an attempt outlasts.
	longestShort = 5 * time.Second

	gentlePause = 400 * time.Millisecond // the least time between two attempts
	usersPoll   = 100 * time.Millisecond
)

var (
	errTablesInUse = &mtm.Error{Code: pgpool.CodeLockTimeout, Msg: "the tables are in use"}

	tryLocks = plan.Declare("try_locks", "SELECT mtm.try_locks($1::pg_catalog.text[], $2::pg_catalog.text)")
)

// lockGently locks the tables of DETACH PARTITION CONCURRENTLY on all nodes. Unlike lockStep, which serves other statements, it also locks the tables
// on this node.
func (f *Feature) lockGently(ctx context.Context, c plan.Conn, want lockPlan) *mtm.Error {
	if want.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, want.timeout, want.expired)
		defer cancel()
	}
	want.timeout, want.expired, want.gentle = briefAttempt, errTablesInUse, true
	for {
		if e := f.attempt(ctx, c, want); e != errTablesInUse {
			return e
		}
		longest, e := f.awaitUsers(ctx, c, want)
		if e != nil {
			return e
		}
		if want.timeout = briefAttempt; 0 < longest && longest <= longestShort {
			want.timeout = longest + usersPoll + headStart
		}
	}
}

// attempt takes all locks, or fails with errTablesInUse after about want.timeout and keeps none.
func (f *Feature) attempt(ctx context.Context, c plan.Conn, want lockPlan) *mtm.Error {
	// PostgreSQL cancels autovacuum only for a session that has waited for deadlock_timeout, which on the other nodes is a moment. Here the session
	// first waits without a limit, in a mode behind which no reader or writer queues.
	var commands []string
	steps := []plan.Step{beginWait}
	for _, table := range want.tables {
		if table.Lockable {
			commands = append(commands, table.lockSQL())
			table.Mode = mtm.LockShareUpdateExclusive
			steps = append(steps, plan.Once(table.lockSQL()))
		}
	}
	if e := f.undoing(c, append(steps, undoWait)...); e != nil {
		return e
	}
	lockHere := func() *mtm.Error {
		// Repeating the query takes no time once it has succeeded, and resets the session's idle timeout.
		locked, e := c.Probe(tryLocks.With(plan.Array(commands), strconv.FormatInt(want.timeout.Milliseconds(), 10)))
		if e == nil && locked != "t" {
			return errTablesInUse
		}
		return e
	}
	want.meanwhile = plan.Wait{Every: headStart, Check: lockHere}
	step := len(f.steps)
	e := f.lockStep(ctx, c, want)
	if e == nil {
		e = lockHere()
	}
	switch e {
	case nil:
		_, e = c.Probe(endWait)
	case errTablesInUse:
		f.keep(step)
		if failed := f.undoing(c, undoWait, endWait); failed != nil {
			return failed
		}
	}
	return e
}

// awaitUsers pauses after a failed attempt, for at least as long as that lasted, and until the transactions that now use the tables have ended on all
// nodes. It returns the greatest age at which it saw a transaction use them.
func (f *Feature) awaitUsers(ctx context.Context, c plan.Conn, want lockPlan) (longest time.Duration, e *mtm.Error) {
	var tables []mtm.TableName
	for _, table := range want.tables {
		tables = append(tables, table.TableName)
	}
	began := time.Now()
	e = c.Await(ctx, plan.Wait{
		Run: func(ctx context.Context) *mtm.Error {
			for ctx.Err() == nil {
				oldest := f.OldestUser(ctx, tables)
				if longest = max(longest, oldest); time.Since(began) > max(oldest, gentlePause, want.timeout) {
					break
				}
				pause := usersPoll
				if longest > longestShort {
					pause = gentlePause
				}
				select {
				case <-ctx.Done():
				case <-time.After(pause):
				}
			}
			return nil
		},
		Every: gentlePause,
		Check: func() *mtm.Error { _, e := c.Probe(plan.Ping); return e }, // any query resets the session's idle timeout
	})
	return longest, e
}
