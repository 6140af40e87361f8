// Package rowlock makes a statement with a locking clause, such as FOR UPDATE, wait for the sessions of other nodes.
//
// The statement runs as a plan.Trial: its answer is held back, and a run can be undone and repeated. After a run, the WAL shows which rows it
// has locked, and the session asks the cluster's lock manager for a lock on each. The code calls such a cluster-wide lock the row's "key". If
// the session gets all keys, the run is accepted. The run has then seen the latest row versions: the previous holder's transaction was finished
// on this node before the key was released (K5), and could not have been finished while the session had the row locked. If a key is denied, the
// run is undone. The statement is repeated after a wait for the key, or while a helper session locks the denied rows, so that PostgreSQL itself
// skips them (SKIP LOCKED) or fails (NOWAIT).
//
// Locking a row that the transaction has already locked, in a function or by a foreign key, writes no new WAL record. Therefore a run also takes
// keys for the transaction's earlier locks that are at least as strong as its own, and have no key yet.
//
// While no other node runs locking statements, a run is accepted at once, and its keys are taken only when another node begins to run some.
//
// A statement's text determines only whether it runs as a trial, and whether it may have SKIP LOCKED or NOWAIT. This package only orders waits.
// Safety comes from the transaction's footprint, which sends its row locks to all nodes at commit.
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

// Rows finds the rows that a transaction has locked in PostgreSQL, and takes cluster-wide locks on them. pid is the PostgreSQL process of the
// session. Errors are *mtm.Error.
type Rows interface {
	// Locked returns the rows of replicated tables that an open transaction has locked, in the order of locking. If whole is false, some are
	// missing.
	Locked(ctx context.Context, span mtm.LockSpan) (rows []mtm.TakenRow, whole bool, err error)
	// Search finds where the given rows, which other nodes have locked, are stored on this node, so that SKIP LOCKED can be made to skip them. To
	// bound the cost, it reads only so many table pages around the row near. It locks nothing, and labels each result with the lock mode of near.
	Search(ctx context.Context, near mtm.LockedRow, pages uint32, rows []mtm.RowID) ([]mtm.LockedRow, error)
	// Try takes the cluster-wide locks of the rows that no other session holds or awaits, and denies the others. A row is in neither result if the
	// lock manager has no room for it; that row stays locked on this node only.
	Try(ctx context.Context, pid int32, rows []mtm.LockedRow) (granted, denied []mtm.LockedRow, e *mtm.Error)
	// Await waits until the session has the cluster-wide lock on row. If ctx ends first, no lock is taken.
	Await(ctx context.Context, pid int32, row mtm.LockedRow) *mtm.Error
	// Release releases cluster-wide row locks, without blocking. after is the session's last transaction that may have committed, or zero. Nobody
	// gets the locks until all nodes have committed or rolled back that transaction, so that the next holder sees its changes.
	Release(pid int32, rows []mtm.LockedRow, after mtm.GID)
	// Occupy makes a helper session lock, in this node's PostgreSQL, rows that other nodes hold, so that SKIP LOCKED or NOWAIT sees them as locked.
	// leave unlocks them, and reports whether process pid has waited for one instead of skipping it.
	Occupy(ctx context.Context, pid int32, rows []mtm.LockedRow) (leave func() (blocked bool), err error)
}

// SoleLocker knows whether only this node runs statements such as SELECT FOR UPDATE, which can then put off their cluster-wide row locks. It also
// knows which rows the other nodes have locked.
type SoleLocker interface {
	// Alone reports, without waiting, whether only this node runs statements such as SELECT FOR UPDATE, so that cluster-wide row locks can be put
	// off. If so, it calls note while that cannot change, for the caller to record what it puts off. Feature.Claim takes those locks before another
	// node may run such a statement.
	Alone(note func()) bool
	// Join tells the other nodes that this node runs statements such as SELECT FOR UPDATE. A node that was the only one to run them has put off its
	// cluster-wide row locks; Join waits until that node has taken them.
	Join(ctx context.Context) *mtm.Error
	// HeldElsewhere returns the rows of like's table that other nodes have locked in a mode that conflicts with like's. It omits nodes that do
	// not answer.
	HeldElsewhere(ctx context.Context, like mtm.LockedRow) []mtm.RowID
	// GoFirst makes other nodes' statements, such as SELECT FOR UPDATE, wait until ctx ends before they lock rows in the same table as the row at. It
	// is called when they keep locking the rows that process pid wants before it can.
	GoFirst(ctx context.Context, pid int32, at mtm.LockedRow)
	// Precedences lists, without waiting, the statements of other nodes that kept losing rows to quicker sessions. This node's statements must wait
	// for them before locking rows of the same table.
	Precedences() []Precedence
}

// Feature takes and releases the cluster-wide row locks of the session whose PostgreSQL process is PID.
type Feature struct {
	plan.Passive
	PID  int32
	Rows Rows
	Sole SoleLocker
	Busy *Busy
	Own  *own.Conn
	Log  *slog.Logger
	// Committing reports whether the session is committing. after is the transaction being committed, or else the last that may have committed. All
	// nodes must commit or roll it back before another session gets one of this session's row locks, so that the next holder sees its changes.
	Committing func() (committing bool, after mtm.GID)
	// Parsed returns the query that the client has prepared under name by the extended protocol, or nil. It serves to find the locking clauses that
	// an SQL EXECUTE of that name runs.
	Parsed func(name string) *statement.Query

	stored  stored
	trial   *trial // the session's latest statement with a locking clause
	screens screens
	use     use
	// behind is the locking statement of another node that the session is waiting for, or nil. That statement has priority on a table, because it
	// kept losing its rows to other sessions.
	behind atomic.Pointer[Precedence]

	// holding is set if the transaction may have cluster-wide row locks, or have put off taking some. While it is clear, a commit or a rollback has nothing
	// to release, and skips the mutex.
	holding atomic.Bool
	mu      sync.Mutex
	steps   []step
	held    map[claim]bool
	// stale is set if a rollback may have unlocked rows in PostgreSQL whose cluster-wide locks have yet to be released.
	stale bool
	// claimed is where in the WAL the transaction's last statement such as SELECT FOR UPDATE ended. The gateway finds locked rows by reading the WAL,
	// and has already taken cluster-wide locks for those before this position.
	claimed logMark
	// unclaimed is the WAL position since which the transaction has locked rows in PostgreSQL only, or zero. Cluster-wide locks are put off until
	// another node runs a statement such as SELECT FOR UPDATE; the rows are then found by reading the WAL from here.
	unclaimed logMark
}

// logMark says where to start reading the WAL to learn which rows transaction xid has locked, since PostgreSQL keeps no list of row locks. weakest is
// the weakest lock mode that the search is for.
type logMark struct {
	xid     uint64
	at      mtm.LSN
	weakest mtm.LockMode
}

// step is a run of cluster-wide row locks that one subtransaction, xid, has taken. They are released together if it is rolled back.
type step struct {
	xid  uint64
	rows []mtm.LockedRow
}

// claim identifies a cluster-wide row lock as the lock manager does, by key and mode.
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
		p.AddTrial(&trial{f: f, skipsOrFails: clauses.Hurried, weakest: modes[clauses.Weakest]})
	}
}

var modes = map[statement.RowStrength]mtm.LockMode{
	statement.ForKeyShare: mtm.ForKeyShare.Mode(), statement.ForShare: mtm.ForShare.Mode(),
	statement.ForNoKeyUpdate: mtm.ForNoKeyUpdate.Mode(), statement.ForUpdate: mtm.ForUpdate.Mode(),
}

// Answer inspects a message of PostgreSQL before the session gets it, so that cluster-wide row locks are released before the client learns of a
// commit or a rollback. more means that further messages are already buffered.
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
		f.releaseRolledBack()
	}
}

// Chore implements plan.Feature. It releases a transaction's cluster-wide row locks once the outcome of the transaction is known.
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

// Close cleans up after the session's last statement such as SELECT FOR UPDATE. It waits for any background check of its rows, ends the helper
// session's locks that made it skip other nodes' rows, and stops making other nodes' statements wait for it. It releases no cluster-wide locks: the
// ending session releases them all at once.
func (f *Feature) Close() {
	if f.screens.end(); f.trial != nil {
		f.trial.vacate()
		f.trial.starvation.end()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.unclaimed = logMark{}
	f.use.inTrial.Store(false)
	f.use.end()
}
