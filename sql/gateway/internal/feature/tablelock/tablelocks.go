// Package tablelock orders the waits for table locks, and for the names of new objects, across nodes.
//
// Before a statement whose text shows which tables it locks, the session takes a lock on each table (the table's "key") from the cluster's lock
// manager, so that statements of different nodes queue in one order. Then the session has the other members lock the tables (a Reservation), and last
// the statement locks them on this node. This package only orders waits. Even without it, two transactions with conflicting table locks cannot both
// commit: each node that applies a transaction locks the tables that it changed or locked explicitly.
//
// A statement that creates an object also takes a key for its name (namelocks.go). DDL in a function asks for both kinds while it runs (nested.go),
// and a commit reserves the locks that no text has shown (late.go). nowait.go serves LOCK … NOWAIT in a function.
package tablelock

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/feature/advisory"
	"mtm/sql/gateway/internal/feature/winner"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/patience"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// Feature takes and releases table locks on the other nodes, for the session whose PostgreSQL process is PID.
type Feature struct {
	plan.Passive
	PID     int32
	Locks   api.Locks
	Others  api.ReaderLister
	Reserve func(pid int32) api.Reservation
	Owner   advisory.Owner
	Winners *winner.Waits
	Own     *own.Conn
	Signals *own.Conn // holds the advisory locks by which the gateway answers a backend
	Log     *slog.Logger
	// OldestUser is gateway.DatabaseConfig.OldestUser.
	OldestUser func(context.Context, []mtm.TableName) time.Duration

	// reservation is the set of table locks that the other nodes hold for the open transaction, or nil if no statement has locked tables there.
	reservation api.Reservation
	// steps lists, for each locking statement of the transaction in order, the tables that were locked on the other nodes before the statement ran.
	steps [][]lockedTable
	names []mtm.LockKey // the keys of the names that the transaction has given to objects
	gid   mtm.GID       // the transaction's GID, once it is committing
	// late is true if a statement since the last commit may have taken a late lock.
	late  bool
	stale atomic.Bool // a rollback or a commit may have unlocked tables here that must now be unlocked on the other nodes too
	// nowait is true while a statement runs whose code locks tables with NOWAIT.
	nowait atomic.Bool
	// serving, if not nil, stops the goroutine that serves DDL in a function, and waits for it.
	serving func()
}

const (
	maxLockSteps = 1000 // the most statements of one transaction that lock their tables cluster-wide in advance
	// releaseLag is how long NOWAIT still waits for the lock manager, because the previous holder releases its lock just after its client is
	// answered.
	releaseLag = 250 * time.Millisecond
)

// Statement implements plan.Feature.
func (f *Feature) Statement(p *plan.Plan) {
	f.planNoWait(p)
	if !p.Where.Open() || p.Locks == nil && p.Kind != statement.DDL {
		return
	}
	f.late = f.late || mayLockLate(p.Statement)
	n := needsOf(p.Statement.Statement, p.Own())
	if n.none() || p.State.MayCommit(p.Statement) { // a wait would put the DO into a block, where it cannot commit
		return
	}
	retreats := p.Has(statement.Concurrently)
	p.Before = slices.Insert(p.Before, 0, plan.Step{Job: func(ctx context.Context, c plan.Conn) *mtm.Error {
		want, by, e := f.planLocks(c, n)
		if e != nil {
			return e
		}
		if f.stale.Swap(false) {
			f.releaseEnded(c.State().Began)
		}
		want.retreats = retreats
		return f.lockNeeds(ctx, c, n, by, want)
	}})
}

// lockTables locks those tables of want that the other nodes do not hold for the transaction yet.
func (f *Feature) lockTables(ctx context.Context, c plan.Conn, want lockPlan) *mtm.Error {
	if want.tables = f.withoutLocal(slices.DeleteFunc(want.tables, f.reserved)); len(want.tables) == 0 || len(f.steps) >= maxLockSteps {
		return nil
	}
	if want.retreats {
		return f.lockGently(ctx, c, want)
	}
	return f.lockStep(ctx, c, want)
}

// await is c.Await. c is nil if the backend waits in a statement meanwhile, whose end also ends ctx.
func await(ctx context.Context, c plan.Conn, w plan.Wait) *mtm.Error {
	if c != nil {
		return c.Await(ctx, w)
	}
	return cmp.Or(w.Run(ctx), wire.AsError(context.Cause(ctx)))
}

// Closing implements plan.Feature. It tells the nodes that hold table locks for the transaction under which global ID it commits. It also writes into
// a logical message the table locks that the transaction's changes do not imply, such as those of LOCK TABLE, so that the other nodes take them.
func (f *Feature) Closing(c *plan.Closing) {
	if r := f.reservation; r != nil && f.gid != c.GID {
		c.Before = append(c.Before, plan.Step{Job: func(context.Context, plan.Conn) *mtm.Error { r.Bind(f.gid); return nil }})
	}
	if f.holds() {
		f.gid = c.GID
	}
	if b := &c.State.Block; b.Locked || b.Effects&statement.LocksTable != 0 || c.Reach.MayHave(statement.LocksTable, graph.LocksTables) {
		c.Before = append(c.Before, tableFootprint)
	}
}

// Observe implements plan.Feature.
func (f *Feature) Observe(e plan.Event) {
	if e.Kind == plan.Undone {
		f.stale.Store(true)
	}
}

// Chore implements plan.Feature.
func (f *Feature) Chore(s *plan.State, at plan.Moment) plan.Job {
	if at == plan.BetweenRequests {
		f.nowait.Store(false)
	}
	if at == plan.BeforeClusterCommit {
		late := f.late && s.Block.LocksTables() || s.Block.MayLockUnnamed()
		if f.late = false; !late {
			return nil
		}
		return f.lockLate
	}
	if !f.holds() || !f.stale.Swap(false) {
		return nil
	}
	began := s.Began
	return func(context.Context, plan.Conn) *mtm.Error { f.releaseEnded(began); return nil }
}

// Close releases all of the session's table locks in the cluster, at the end of the session.
func (f *Feature) Close() {
	f.stopServing()
	f.releaseEnded(false)
}

func (f *Feature) holds() bool { return len(f.steps) > 0 || len(f.names) > 0 }

// releaseEnded releases in the cluster the locks of what PostgreSQL has ended or rolled back on this node. If the lookup fails, it keeps all.
func (f *Feature) releaseEnded(inBlock bool) {
	var held []heldLock
	if inBlock && f.holds() {
		var err error
		if held, err = f.heldHere(); err != nil {
			return
		}
	}
	if f.keep(f.stepsHeld(held)); !defines(held) {
		f.releaseNames()
	}
	if !f.holds() {
		f.gid = mtm.GID{}
	}
}

// reserved reports whether the other nodes already hold the table's lock for this transaction, in the same mode or in ACCESS EXCLUSIVE mode, so that
// it need not be requested again.
func (f *Feature) reserved(table lockedTable) bool {
	return slices.ContainsFunc(f.steps, func(step []lockedTable) bool {
		return slices.ContainsFunc(step, func(t lockedTable) bool {
			return t.OID == table.OID && (t.Mode == table.Mode || t.Mode == mtm.LockAccessExclusive)
		})
	})
}

// lockStep locks the tables of one statement, first in the cluster's lock manager, which only puts competing statements in one order, and then by
// LOCK TABLE in the other members' PostgreSQL. It takes all these locks or none.
func (f *Feature) lockStep(ctx context.Context, c plan.Conn, want lockPlan) *mtm.Error {
	step := len(f.steps)
	if f.steps = append(f.steps, want.tables); step == 0 {
		f.reservation = f.Reserve(f.PID)
	}
	if want.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, want.timeout, want.expired)
		defer cancel()
	}
	all, e := f.takeKeys(ctx, c, want)
	if all = all && (want.moot == nil || !want.moot()); all {
		locks := make([]mtm.TableLock, len(want.tables))
		for i, table := range want.tables {
			locks[i] = table.TableLock
		}
		wait := want.meanwhile
		wait.Run = func(ctx context.Context) *mtm.Error { return f.reservation.Lock(ctx, step, locks, want.nowait) }
		e = await(ctx, c, wait)
	}
	if !all || e != nil {
		f.keep(step)
	}
	return e
}

// takeKeys takes the lock on each table from the cluster's lock manager. It returns false and no error if the statement must lock on this node only,
// because the lock's holder may itself be waiting for this transaction, which already uses the table.
func (f *Feature) takeKeys(ctx context.Context, c plan.Conn, want lockPlan) (all bool, e *mtm.Error) {
	for _, table := range slices.SortedFunc(slices.Values(want.tables), inKeyOrder) {
		got := false
		acquire := func(ctx context.Context, try bool) *mtm.Error {
			return await(ctx, c, plan.Wait{Run: f.acquiring(table.key(), table.Mode, try, &got)})
		}
		switch e = acquire(ctx, true); {
		case e != nil || got:
		case f.uses(table):
			// This transaction already has a lock on the table, which the holder of the cluster-wide lock may be waiting for, so waiting in turn
			// could deadlock. PostgreSQL would let this session jump the queue, so it locks on this node only. That is safe: the other nodes still
			// lock the table when they apply the commit.
			return false, nil
		case want.nowait:
			brief, cancel := context.WithTimeoutCause(ctx, releaseLag, &mtm.Error{
				Code: pgpool.CodeLockTimeout, Msg: fmt.Sprintf("could not obtain lock on relation %q", table.Name),
			})
			e = acquire(brief, false)
			cancel()
		case want.gentle:
			e = acquire(ctx, false)
		case want.moot != nil: // a request in PostgreSQL's queue would fail the table's writers, although the statement may never need the lock
			e = patience.Await(ctx, c, patience.Wait{Run: f.acquiring(table.key(), table.Mode, false, &got), Detail: waitedDetail})
		default:
			if e = f.queueBehindHolder(c, table); e == nil {
				e = acquire(ctx, false)
			}
		}
		if e != nil {
			return false, e
		}
	}
	return true, nil
}

// acquiring returns a wait for a key, which notes in got whether it was granted.
func (f *Feature) acquiring(key mtm.LockKey, mode mtm.LockMode, try bool, got *bool) func(context.Context) *mtm.Error {
	return func(ctx context.Context) (e *mtm.Error) {
		*got, e = f.Locks.Acquire(ctx, f.PID, key, mode, try)
		return e
	}
}

// queueBehindHolder waits in PostgreSQL for the session that holds the cluster-wide lock on table. That session has the table locked on this node
// too: directly, or, if it runs on another node, through an apply worker. This way pg_locks shows the wait, and PostgreSQL detects local deadlocks.
func (f *Feature) queueBehindHolder(c plan.Conn, table lockedTable) *mtm.Error {
	if !table.Lockable {
		return nil
	}
	return f.undoing(c, beginWait, plan.Once(table.lockSQL()), undoWait, endWait)
}

// These steps enclose table locks that the session takes only in order to wait for them.
var beginWait, undoWait, endWait = plan.Once("SAVEPOINT _mtm_wait"), plan.Once("ROLLBACK TO _mtm_wait"), plan.Once("RELEASE _mtm_wait")

// undoing runs steps that include undoWait.
func (f *Feature) undoing(c plan.Conn, steps ...plan.Step) *mtm.Error {
	_, e := c.Probe(steps...)
	f.stale.Store(false) // any rollback sets stale, to have the table locks rechecked, but this one released none of the client's
	return e
}

// keep releases the cluster-wide table locks of the transaction's locking statements, except for as many of the earliest as steps says. It unlocks
// the tables in the other nodes' PostgreSQL before the lock manager, which orders the waiters, admits the next one, so that it finds them free.
func (f *Feature) keep(steps int) {
	if len(f.steps) <= steps {
		return
	}
	f.reservation.Keep(steps)
	kept := slices.Concat(f.steps[:steps]...)
	for _, table := range slices.Concat(f.steps[steps:]...) {
		if !slices.ContainsFunc(kept, func(k lockedTable) bool { return k.TableLock == table.TableLock }) {
			f.Locks.Release(f.PID, table.key(), table.Mode, f.gid)
		}
	}
	if f.steps = f.steps[:steps]; steps == 0 {
		f.reservation = nil
	}
}

// inKeyOrder is the order in which every session takes the cluster-wide table locks of one statement, so that two statements do not deadlock: by
// schema and name, and for the same table the strongest mode first.
func inKeyOrder(a, b lockedTable) int {
	return cmp.Or(cmp.Compare(a.Schema, b.Schema), cmp.Compare(a.Name, b.Name), cmp.Compare(b.Mode, a.Mode))
}
