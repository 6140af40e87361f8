package api

import (
	"context"
	"time"

	"mtm/internal/mtm"
)

// Rows finds the rows that a transaction has locked in PostgreSQL, and takes cluster-wide locks on them. pid is the PostgreSQL process of the
// session. Errors are *mtm.Error.
type Rows interface {
	// Locked returns the rows of replicated tables that an open transaction has locked or changed.
	Locked(ctx context.Context, span mtm.LockSpan) (mtm.TakenRows, error)
	// At returns the row at place, unless its key cannot be read.
	At(ctx context.Context, place mtm.RowPlace) (row mtm.LockedRow, found bool)
	// Search finds where the given rows, which other nodes have locked, are stored on this node, so that SKIP LOCKED can be made to skip them. To
	// bound the cost, it reads only so many table pages around the row near. It locks nothing, and labels each result with the lock mode of near.
	Search(ctx context.Context, near mtm.LockedRow, pages uint32, rows []mtm.RowID) ([]mtm.LockedRow, error)
	// Try takes the cluster-wide locks of the rows that no other session holds or awaits, and denies the others. A row is in neither result if the
	// lock manager has no room for it; that row stays locked on this node only.
	Try(ctx context.Context, pid int32, rows []mtm.LockedRow) (granted, denied []mtm.LockedRow, e *mtm.Error)
	// Await waits until the session has the cluster-wide lock on row. If ctx ends first, no lock is taken.
	Await(ctx context.Context, pid int32, row mtm.LockedRow) *mtm.Error
	// Queue is Await for a session that waits in PostgreSQL instead, and does not block. withdraw ends the request, unless Release has released it.
	Queue(pid int32, row mtm.LockedRow) (withdraw func())
	// Release releases cluster-wide row locks, without blocking. after is the session's last transaction that may have committed, or zero. Nobody
	// gets the locks until all nodes have committed or rolled back that transaction, so that the next holder sees its changes.
	Release(pid int32, rows []mtm.LockedRow, after mtm.GID)
	// Occupy makes a helper session lock, in this node's PostgreSQL, rows that other nodes hold, so that SKIP LOCKED or NOWAIT sees them as locked.
	// leave unlocks them, and reports whether process pid has waited for one instead of skipping it.
	Occupy(ctx context.Context, pid int32, rows []mtm.LockedRow) (leave func() (blocked bool), err error)
}

// RowPeers is the other nodes, as far as the lock manager does not speak for them.
type RowPeers interface {
	// Upgraded reports, without waiting, whether no node runs the previous release, which takes no keys when it gives up the turn.
	Upgraded() bool
	// Join precedes a request for keys. It waits until the nodes of the previous release have taken theirs.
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
