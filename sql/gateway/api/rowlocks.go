package api

import (
	"context"
	"time"

	"mtm/internal/mtm"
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
	// Use notes, until done is called, that a transaction has or may take row locks. The node gives up its claim while none does.
	Use(hurried bool) (done func())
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

// RowTitle says whether a running statement such as SELECT FOR UPDATE has a right to the rows that it has locked in PostgreSQL. It has none if another
// session holds one of them cluster-wide, and is then undone rather than allowed to win a conflict with a remote transaction.
type RowTitle uint8

// These are the results of checking a statement's row locks in PostgreSQL against the cluster-wide row locks of other sessions. RowsEntitled means that
// the statement may keep its row locks.
const (
	RowsUndecided RowTitle = iota // it is not known yet whether other sessions hold the statement's rows cluster-wide
	RowsEntitled
	RowsIntruding // the statement has locked a row that another session holds cluster-wide, and must be undone
)

// MaxPrecedence is the longest time for which other nodes' statements, such as SELECT FOR UPDATE, are held back on a table in favor of one
// statement whose chosen rows they kept locking first.
const MaxPrecedence = 30 * time.Second

// Precedence describes another node's statement, such as SELECT FOR UPDATE, whose rows quicker sessions kept locking first. This node's statements
// must wait for it before they lock rows of the same table.
type Precedence struct {
	Of    mtm.LockOwner
	Table mtm.LockKey
	// Over is closed when this node's statements need no longer wait for the starving statement before they lock rows of Table.
	Over <-chan struct{}
}
