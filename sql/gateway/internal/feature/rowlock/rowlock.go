// Package rowlock makes a statement with a locking clause wait for the sessions of other nodes.
//
// The statement runs as a plan.Trial. PostgreSQL's log tells which rows it has locked, and the session asks the lock manager for their keys.
// If it gets all, the run counts. It then has the latest versions: their last holder's transaction was finished here before the key was free
// (K5), and could not have been while the session held the row. If it does not, the run is undone, and repeated after a wait for the key, or
// with the rows locked by another session, which PostgreSQL then skips or fails on.
//
// A lock that the transaction has already, from a function or a foreign key, leaves no new record. So a run also answers for the earlier
// locks that are as strong as its own, and have no key yet.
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
	// Locked gives the rows of replicated tables that an open transaction has locked, in their order. If whole is false, some are missing.
	Locked(ctx context.Context, span mtm.LockSpan) (rows []mtm.TakenRow, whole bool, err error)
	// Search gives those of the rows that lie within so many pages of near, each in its mode.
	Search(ctx context.Context, near mtm.LockedRow, pages uint32, rows []mtm.RowID) ([]mtm.LockedRow, error)
	// Try takes the keys of those rows that nobody else holds or awaits. A row is in neither result if the lock manager has no room for it.
	Try(ctx context.Context, pid int32, rows []mtm.LockedRow) (granted, denied []mtm.LockedRow, e *mtm.Error)
	// Await takes the key of a row, or nothing if ctx ends first.
	Await(ctx context.Context, pid int32, row mtm.LockedRow) *mtm.Error
	// Release gives keys up, without blocking. Nobody gets them before all members have finished the transaction after.
	Release(pid int32, rows []mtm.LockedRow, after mtm.GID)
	// Occupy has another session lock the rows here, until leave is called. That reports whether pid has waited for one of them.
	Occupy(ctx context.Context, pid int32, rows []mtm.LockedRow) (leave func() (blocked bool), err error)
}

// SoleLocker knows whether this node is the only one that runs such statements, and what the others hold.
type SoleLocker interface {
	// Alone calls note, and reports true, if so. Before that ends, Feature.Claim is called. It does not wait.
	Alone(note func()) bool
	// Join returns when no other node is.
	Join(ctx context.Context) *mtm.Error
	// HeldElsewhere gives the rows of that table that other nodes hold against that mode, as far as they answer.
	HeldElsewhere(ctx context.Context, like mtm.LockedRow) []mtm.RowID
	// GoFirst gives the statement of process pid precedence at the table of that row, until ctx ends.
	GoFirst(ctx context.Context, pid int32, at mtm.LockedRow)
	// Precedences lists those of the other nodes. It does not wait.
	Precedences() []Precedence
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
	// Parsed is the query that the client has prepared under that name by the extended protocol, or nil. Only Statement calls it.
	Parsed func(name string) *statement.Query

	stored  stored
	trial   *trial // the latest
	screens screens
	behind  atomic.Pointer[Precedence] // see Behind

	holding   atomic.Bool // there are steps, or unclaimed rows
	mu        sync.Mutex
	steps     []step
	held      map[claim]bool
	stale     bool    // PostgreSQL may have released some of them
	claimed   logMark // up to where the transaction's locks have their keys
	unclaimed logMark // from where on it has locked rows while the node was alone; zero: it has not
}

// logMark is a position in what a transaction has written to the log, for the locks of a mode and stronger ones.
type logMark struct {
	xid     uint64
	at      mtm.LSN
	weakest mtm.LockMode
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
	q, node := p.Query, &p.State.Node
	if q == nil {
		return
	}
	if q.Stored != "" {
		f.stored.note(q, node.Catalog)
		return
	}
	clauses := f.stored.clauses(q, node.Catalog)
	if q.Executes != "" {
		if parsed := f.Parsed(q.Executes); parsed != nil {
			clauses = clauses.And(f.stored.clauses(parsed, node.Catalog))
		}
	}
	if clauses.Weakest != 0 && node.ClusterLocks {
		p.Trial = &trial{f: f, hurried: clauses.Hurried, weakest: modes[clauses.Weakest]}
	}
}

var modes = map[statement.RowStrength]mtm.LockMode{
	statement.ForKeyShare: mtm.ForKeyShare.Mode(), statement.ForShare: mtm.ForShare.Mode(),
	statement.ForNoKeyUpdate: mtm.ForNoKeyUpdate.Mode(), statement.ForUpdate: mtm.ForUpdate.Mode(),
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
	if f.screens.end(); f.trial != nil {
		f.trial.vacate()
		f.trial.hunger.end()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.unclaimed = logMark{}
}
