package gateway

import (
	"context"

	"mtm"
)

// Locks is the cluster's lock manager. pid is the PostgreSQL process of the session that owns the lock. Locks are not counted: a session
// holds a key in a mode, or does not.
type Locks interface {
	// Acquire waits until the session holds key in mode. With try it does not wait for another holder, and reports false instead.
	// If ctx ends first, the request is withdrawn, and the error is 57014.
	Acquire(ctx context.Context, pid int32, key mtm.LockKey, mode mtm.LockMode, try bool) (bool, *mtm.Error)
	// Release gives a lock up, without blocking. No other session gets it before all members have finished the transaction after,
	// which is the session's last one that had a permit, or zero.
	Release(pid int32, key mtm.LockKey, mode mtm.LockMode, after mtm.GID)
	// ReleaseAll is Release for all that the session holds or waits for.
	ReleaseAll(pid int32, after mtm.GID)
}

// clusterLocks reports whether advisory locks, row locks and SERIALIZABLE hold across nodes.
func (s *Server) clusterLocks() bool { return s.conf.ClusterLocks != nil && s.conf.ClusterLocks() }
