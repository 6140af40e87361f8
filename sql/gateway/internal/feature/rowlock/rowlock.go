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
	// Try takes the cluster-wide locks of the rows that no other session holds or awaits, and denies the others. A row is in neither result if
	// the lock manager has no room for it.
	Try(ctx context.Context, pid int32, rows []mtm.LockedRow) (granted, denied []mtm.LockedRow, e *mtm.Error)
	// Await waits until the session has the cluster-wide lock on row. If ctx ends first, no lock is taken.
	Await(ctx context.Context, pid int32, row mtm.LockedRow) *mtm.Error
	// Release releases cluster-wide row locks, without blocking. after is the session's last transaction that may have committed, or zero. Nobody
	// gets the locks until all nodes have committed or rolled back that transaction, so that the next holder sees its changes.
	Release(pid int32, rows []mtm.LockedRow, after mtm.GID)
	// Occupy makes a helper session lock the rows in this node's PostgreSQL, until leave is called. leave reports whether process pid has waited
	// for one of the rows.
	Occupy(ctx context.Context, pid int32, rows []mtm.LockedRow) (leave func() (blocked bool), err error)
}

// SoleLocker knows whether this node is the only one that runs statements with a locking clause, and which rows the other nodes have locked.
type SoleLocker interface {
	// Alone calls note and returns true if no other node runs statements such as SELECT FOR UPDATE, so that cluster-wide row locks can be put off.
	// Before another node may begin to run such statements, Feature.Claim is called to take the postponed locks. Alone does not wait.
	Alone(note func()) bool
	// Join tells the other nodes that this node runs statements such as SELECT FOR UPDATE. A node that was the only one to run them has put off its
	// cluster-wide row locks; Join waits until that node has taken them.
	Join(ctx context.Context) *mtm.Error
	// HeldElsewhere returns the rows of like's table that other nodes have locked in a mode that conflicts with like's. It omits nodes that do
	// not answer.
	HeldElsewhere(ctx context.Context, like mtm.LockedRow) []mtm.RowID
	// GoFirst gives the statement of process pid priority over other nodes' locking statements on the table of the row at, until ctx ends.
	GoFirst(ctx context.Context, pid int32, at mtm.LockedRow)
	// Precedences lists the locking statements of other nodes that kept losing rows to other sessions, and so currently have priority
	// on a table. It does not wait.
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
	// Parsed returns the query that the client has prepared under name by the extended protocol, or nil. Only Statement calls it.
	Parsed func(name string) *statement.Query

	stored  stored
	trial   *trial // the session's latest statement with a locking clause
	screens screens
	// behind is the locking statement of another node that the session is waiting for, or nil. That statement has priority on a table, because it
	// kept losing its rows to other sessions.
	behind atomic.Pointer[Precedence]

	// holding is set if the transaction has cluster-wide row locks, or has put off taking some because no other node runs statements such as SELECT
	// FOR UPDATE.
	holding atomic.Bool
	mu      sync.Mutex
	steps   []step
	held    map[claim]bool
	stale   bool // a rollback may have released some of the held rows in PostgreSQL
	// claimed is where in the WAL the transaction's last statement such as SELECT FOR UPDATE ended. The gateway finds locked rows by reading the WAL,
	// and has already taken cluster-wide locks for those before this position.
	claimed logMark
	// unclaimed is the WAL position from which Claim must search for rows that the transaction has locked in PostgreSQL only, or zero if there are
	// none. Cluster-wide locks are put off while no other node runs statements such as SELECT FOR UPDATE, since nobody would ask for them.
	unclaimed logMark
}

// logMark is a position in the WAL, where PostgreSQL records the row locks of transaction xid. It is the point from which to search for rows that
// still need cluster-wide locks. It covers only the row locks of mode weakest or stronger.
type logMark struct {
	xid     uint64
	at      mtm.LSN
	weakest mtm.LockMode
}

// step groups cluster-wide row locks under the subtransaction xid, whose rollback releases them.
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
		p.Trial = &trial{f: f, skipsOrFails: clauses.Hurried, weakest: modes[clauses.Weakest]}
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

// Close cleans up after the session's last statement such as SELECT FOR UPDATE: it waits for any background check of its rows, unlocks the rows that
// it was made to skip, and lets go the statements of other nodes that yielded to it. It releases no cluster-wide locks: the ending session releases
// them all at once.
func (f *Feature) Close() {
	if f.screens.end(); f.trial != nil {
		f.trial.vacate()
		f.trial.starvation.end()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.unclaimed = logMark{}
}
