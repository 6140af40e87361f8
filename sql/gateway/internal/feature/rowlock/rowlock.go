// Package rowlock makes a statement with a locking clause wait for the sessions of other nodes.
//
// The statement runs as a plan.Trial. PostgreSQL's log tells which rows it has locked, and the session asks the lock manager for their keys.
// If it gets all, the run counts. It then has the latest versions: their last holder's transaction was finished here before the key was free
// (K5), and could not have been while the session held the row. If it does not, the run is undone, and repeated after a wait for the key, or
// with the rows locked by another session, which PostgreSQL then skips or fails on.
//
// While no other node runs such statements, a run counts at once, and its keys are asked for when that changes.
//
// The text only tells that a statement is to be tried, and whether it may not want to wait. All this only orders waits. Safety rests on the
// footprint, which takes the locks to all nodes at commit.
package rowlock

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"mtm"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// Rows is what the feature needs of its node. pid is the PostgreSQL process of the session. Errors are *mtm.Error.
type Rows interface {
	// Locked gives the rows of replicated tables that the open transaction xid has locked from that position of the log on, in their order,
	// and the subtransaction of each. undone includes those that were rolled back. If whole is false, some are missing.
	Locked(ctx context.Context, xid uint32, since mtm.LSN, undone bool) (rows []mtm.LockedRow, subxids []uint32, whole bool, err error)
	// Try takes the keys of those rows that nobody else holds or awaits. A row is in neither result if the lock manager has no room for it.
	Try(ctx context.Context, pid int32, rows []mtm.LockedRow) (granted, denied []mtm.LockedRow, e *mtm.Error)
	// Await takes the key of a row, or nothing if ctx ends first.
	Await(ctx context.Context, pid int32, row mtm.LockedRow) *mtm.Error
	// Release gives keys up, without blocking. Nobody gets them before all members have finished the transaction after.
	Release(pid int32, rows []mtm.LockedRow, after mtm.GID)
	// Occupy has another session lock the rows here, until leave is called. That reports whether pid has waited for one of them.
	Occupy(ctx context.Context, pid int32, rows []mtm.LockedRow) (leave func() (blocked bool), err error)
}

// SoleLocker knows whether this node is the only one that runs such statements.
type SoleLocker interface {
	// Alone calls note, and reports true, if so. Before that ends, Feature.Claim is called. It does not wait.
	Alone(note func()) bool
	// Join returns when no other node is.
	Join(ctx context.Context) *mtm.Error
}

// Feature is the rows that the transaction of process PID holds in the cluster.
type Feature struct {
	plan.Passive
	PID  int32
	Rows Rows
	Sole SoleLocker
	Busy *Busy
	Own  *own.Conn
	Log  *slog.Logger
	// Committing reports whether a commit is under way. after must be finished on all members before another session gets a row of this one.
	Committing func() (committing bool, after mtm.GID)

	stored storedClauses
	trial  *trial // the latest

	holding   atomic.Bool // there are steps, or unclaimed rows
	mu        sync.Mutex
	steps     []step
	held      map[claim]bool
	stale     bool    // PostgreSQL may have released some of them
	unclaimed logMark // from where on the transaction may have locked rows without their keys; zero: it has not
}

// logMark is a position in what a transaction has written to the log.
type logMark struct {
	xid   uint64
	since mtm.LSN
}

// step is rows, and the subtransaction whose rollback releases them.
type step struct {
	xid  uint64
	rows []mtm.LockedRow
}

// claim is a row as the lock manager knows it.
type claim struct {
	key  mtm.LockKey
	mode mtm.LockMode
}

func claimOf(row mtm.LockedRow) claim { return claim{row.Key, row.Mode} }

// Statement implements plan.Feature.
func (f *Feature) Statement(p *plan.Plan) {
	if flags := f.stored.clauses(p.Statement.Statement); flags&statement.HasLockingClause != 0 && p.State.Node.ClusterLocks {
		p.Trial = &trial{f: f, hurried: flags&statement.Hurried != 0}
	}
}

// Observe implements plan.Feature.
func (f *Feature) Observe(e plan.Event) {
	for _, st := range e.Stmts {
		f.stored.note(st)
	}
}

// Answer looks at a message of PostgreSQL before the session gets it, so that rows are released before the client knows. more: further
// ones have come already.
func (f *Feature) Answer(msg []byte, more bool) {
	if msg[0] != 'C' && msg[0] != 'Z' || !f.holding.Load() {
		return
	}
	tag, _, _ := wire.Cut(msg[5:])
	ended, undone := string(tag) == "COMMIT", string(tag) == "ROLLBACK"
	if msg[0] == 'Z' {
		ended, undone, more = plan.Status(msg[5]) == plan.Idle, plan.Status(msg[5]) == plan.Failed, false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stale = f.stale || undone; ended {
		f.releaseAll()
	} else if !more {
		f.review()
	}
}

// Chore implements plan.Feature: the rows of a transaction are held until its outcome.
func (f *Feature) Chore(s *plan.State, at plan.Moment) plan.Job {
	if at != plan.AfterTransaction || s.Began || !f.holding.Load() {
		return nil
	}
	return func(context.Context, plan.Conn) *mtm.Error {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.releaseAll()
		return nil
	}
}

// Close is for the end of the session, which releases all its keys by itself.
func (f *Feature) Close() {
	if f.trial != nil {
		f.trial.vacate()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.unclaimed = logMark{}
}
