// Package rowlock makes a statement wait for the rows that sessions of other nodes have locked or changed.
//
// A statement with a locking clause, such as FOR UPDATE, and any other that may reach a table with marks (package turns), runs as a plan.Trial: its answer is held back, and a run can be undone and repeated. After a run, the WAL shows which rows it
// has locked, and the session asks the cluster's lock manager for a lock on each. The code calls such a cluster-wide lock the row's "key". If
// the session gets all keys, the run is accepted. The run has then seen the latest row versions: the previous holder's transaction was finished
// on this node before the key was released (K5), and could not have been finished while the session had the row locked. If a key is denied, the
// run is undone. The statement is repeated after a wait for the key, or while a helper session locks the denied rows, so that PostgreSQL itself
// skips them (SKIP LOCKED) or fails (NOWAIT).
//
// Locking a row that the transaction has already locked, in a function or by a foreign key, writes no new WAL record. Therefore a run also takes
// keys for the transaction's earlier locks that are at least as strong as its own, and have no key yet.
//
// While the node has the turn alone, and the tables have no marks, a run is accepted at once. Its keys are taken only if the transaction lapses.
//
// A statement's text determines only whether it runs as a trial, and whether it may have SKIP LOCKED or NOWAIT. This package only orders waits.
// Safety comes from the transaction's footprint, which sends its row locks to all nodes at commit.
package rowlock

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"mtm/coordinator/turns"
	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// Feature takes and releases the cluster-wide row locks of the session whose PostgreSQL process is PID.
type Feature struct {
	plan.Passive
	PID   int32
	Rows  api.Rows
	Peers api.RowPeers
	Busy  *Busy
	Own   *own.Conn
	Log   *slog.Logger
	Turn  func() turns.Taker
	// Exposure may block.
	Exposure func() plan.Exposure
	// Committing reports whether the session is committing. after is the transaction being committed, or else the last that may have committed. All
	// nodes must commit or roll it back before another session gets one of this session's row locks, so that the next holder sees its changes.
	Committing func() (committing bool, after mtm.GID)
	// Parsed returns the query that the client has prepared under name by the extended protocol, or nil. It serves to find the locking clauses that
	// an SQL EXECUTE of that name runs.
	Parsed func(name string) *statement.Query

	stored  stored
	trial   *trial // the session's latest one
	screens screens
	// inTrial is true while a statement may be undone by a rollback, and keep its cluster-wide locks for the next run.
	inTrial atomic.Bool
	// unsure is true if a locking clause of the transaction may have a row that another node has too.
	unsure atomic.Bool
	// behind is the locking statement of another node that the session is waiting for, or nil. That statement has priority on a table, because it
	// kept losing its rows to other sessions.
	behind atomic.Pointer[api.Precedence]

	// holding is set if the transaction may have cluster-wide row locks. While it is clear, a commit or a rollback has nothing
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
	lapse   lapse
	closed  bool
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
	clauses, s := f.clausesOf(p), p.State
	if clauses.Weakest != 0 && s.Node.ClusterLocks {
		p.Locking = true
		p.AddTrial(&trial{f: f, state: s, locks: true, skipsOrFails: clauses.Hurried, weakest: modes[clauses.Weakest], claimsJob: clauses.Hurried && p.Where == plan.Explicit})
		return
	}
	if !p.Contested() || !s.MayCollide(p.Statement) {
		return
	}
	locks := clauses.Weakest != 0 || p.Facts().All()&statement.LocksRows != 0
	if locks && s.Node.ClusterLocks && !s.MayCommit(p.Statement) && !p.Has(statement.BlockOnly) && p.Kind != statement.CopyFrom {
		p.TriedOnce = p.TriedOnce || p.Kind != statement.Read && p.Kind != statement.Write
	} else if s.Turn.Marked == 0 || !p.Checkable() {
		return
	}
	p.AddTrial(&trial{f: f, state: s, locks: locks && s.Node.ClusterLocks, skipsOrFails: locks})
}

// clausesOf returns the locking clauses that the statement's own text runs.
func (f *Feature) clausesOf(p *plan.Plan) (clauses statement.Clauses) {
	q, known := p.Query, p.State.Node.Catalog
	if q == nil {
		return clauses
	}
	if q.Stored != "" {
		f.stored.note(q, known)
		return clauses
	}
	if clauses = f.stored.clauses(q, known); q.Executes != "" {
		if parsed := f.Parsed(q.Executes); parsed != nil {
			clauses = clauses.And(f.stored.clauses(parsed, known))
		}
	}
	return clauses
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
	switch {
	case at == plan.OutsideTurn:
		return func(ctx context.Context, _ plan.Conn) *mtm.Error {
			ctx, cancel := context.WithTimeout(ctx, screenLimit)
			defer cancel()
			f.TakeKeys(ctx)
			f.Mark(ctx)
			return nil
		}
	case at == plan.BeforeLocalCommit && s.Node.ClusterLocks && (f.unsure.Load() || f.Turn().Standing(uint32(f.PID)) == turns.Unavailable):
		return func(context.Context, plan.Conn) *mtm.Error {
			if f.unsure.Load() || f.Exposure().All.Locks { // the lost turn may have stood for their keys
				return errUnsure
			}
			return nil
		}
	case at != plan.AfterTransaction && at != plan.BetweenRequests, s.Began, !f.holding.Load():
		return nil
	}
	return func(context.Context, plan.Conn) *mtm.Error {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.inTrial.Store(f.inTrial.Load() && at == plan.AfterTransaction)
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
	f.closed = true
}
