package api

import (
	"context"

	"mtm/internal/mtm"
)

// Locks is the cluster's lock manager. pid is the PostgreSQL process of the session that owns the lock. Locks are not counted: a session
// holds a key in a mode, or does not.
type Locks interface {
	// Acquire waits until the session holds key in mode. With try, Acquire returns false instead of waiting for another holder. If ctx ends
	// first, the request is withdrawn, and the error is 57014.
	Acquire(ctx context.Context, pid int32, key mtm.LockKey, mode mtm.LockMode, try bool) (bool, *mtm.Error)
	// Release releases a lock, without blocking. after is the session's last transaction that may have committed, or zero. No other session gets the
	// lock until all nodes have committed or rolled back that transaction, so that the next holder sees its changes.
	Release(pid int32, key mtm.LockKey, mode mtm.LockMode, after mtm.GID)
	// ReleaseAll releases every cluster-wide lock that the session of process pid holds, and withdraws its waiting requests, without blocking. No
	// other session gets the locks until all members have finished the transaction named by after.
	ReleaseAll(pid int32, after mtm.GID)
}

// AdvisoryLister lists the advisory locks of other nodes.
type AdvisoryLister interface {
	// AdvisoryElsewhere returns the cluster-wide advisory locks that sessions of other nodes hold. It may include those of other databases.
	AdvisoryElsewhere(ctx context.Context) ([]mtm.AdvisoryLock, error)
}

// ReaderLister lists the readers on other nodes.
type ReaderLister interface {
	// ReadersElsewhere returns the sessions of other nodes that have read one of the relations in their open transaction.
	ReadersElsewhere(ctx context.Context, relations []mtm.TableName) []mtm.LockOwner
}

// Reservation is the set of table locks that the other members hold on behalf of one transaction of this node. Each statement that locks tables is a
// step, numbered from 0. A member that cannot hold the locks in advance takes them only when it applies the commit. Only one goroutine uses a
// Reservation.
type Reservation interface {
	// Lock waits until all other members have locked the tables for the transaction's statement number step, or until ctx ends. It fails with 55P03
	// (lock not available) if nowait is set and a table is in use, and with 40P01 in a deadlock.
	Lock(ctx context.Context, step int, tables []mtm.TableLock, nowait bool) *mtm.Error
	// Bind tells the members the transaction's cluster-wide name before it is prepared. By that name each recognizes the transaction's changes, and
	// applies them in the session that already holds its table locks, so that no writer gets in between.
	Bind(gid mtm.GID)
	// Keep makes the other nodes release the table locks of all but the transaction's first few locking statements, as after a rollback to a
	// savepoint. steps is the number of statements that keep theirs. Keep(0) releases all, and ends the Reservation.
	Keep(steps int)
}

// OtherLocks lists the locks that sessions of other nodes hold.
type OtherLocks interface {
	AdvisoryLister
	ReaderLister
}
