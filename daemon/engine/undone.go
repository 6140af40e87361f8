package engine

import (
	"slices"

	"mtm/internal/mtm"
)

// Undone reports whether a PostgreSQL that holds prepared, and has recovered up to that position, lacks a commit that this process has seen
// it make. The state machine would not order that commit again.
func (e *Engine) Undone(prepared []mtm.GID, recovered uint64) bool {
	m := e.current.Load()
	return m != nil && m.ledger.undone(prepared, recovered)
}

func (l *Ledger) undone(prepared []mtm.GID, recovered uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return recovered < l.recovered.Load() || slices.ContainsFunc(prepared, func(gid mtm.GID) bool {
		_, committed := l.committed.get(gid)
		return committed
	})
}

// finished records that PostgreSQL has ended gid as it was ordered to.
func (l *Ledger) finished(gid mtm.GID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if commit, _ := l.ordered.get(gid); commit {
		l.committed.put(gid, struct{}{})
	}
}
