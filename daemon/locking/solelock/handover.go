package solelock

import (
	"time"

	"mtm/internal/mtm"
)

// The key follows the turn at writing. While nodes take turns, only one of them runs statements with a locking clause at a time, so each can be
// alone for its slice. A node therefore gives the key up with a turn, if no transaction needs it.

// Use counts a transaction from its first statement with a locking clause until done is called. hurried is true for one that takes no turn,
// since it has SKIP LOCKED or NOWAIT.
func (l *Lease) Use(hurried bool) (done func()) {
	if hurried {
		l.hurried.Store(int64(time.Since(l.began) + linger))
	}
	l.users.Add(1)
	return func() { l.users.Add(-1) }
}

// HandOver precedes the release of a turn, so that the next holder finds the key free. It does not block.
func (l *Lease) HandOver() {
	if !l.changing.TryLock() {
		return
	}
	defer l.changing.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.held || l.users.Load() > 0 || time.Since(l.began) < time.Duration(l.hurried.Load()) {
		return
	}
	mode := mtm.LockShare
	if l.sole {
		mode = mtm.LockExclusive
	}
	l.held, l.sole = false, false
	l.cfg.Core.Locks().Release(nodeAsUser, mtm.AllRows, mode, mtm.GID{})
}
