package wal

import (
	"cmp"
	"maps"
	"slices"
)

// RowLock is a lock on a row version that no change by the same transaction covers.
//
// Other sessions see one version of each locked row that existed before the transaction, and that version is listed: a lock on the
// transaction's own new version is given for the one that it replaces, and FOR KEY SHARE follows others' updates. The list may also
// have versions that nobody sees. Their places may have been reused, so it may name more rows than are locked.
type RowLock struct {
	TID      TID
	Strength Strength
}

// FileLocks is a transaction's row locks in one table or partition.
type FileLocks struct {
	File File
	Rows []RowLock // by TID
	// Partial: there were more than MaxRowLocks, so Rows lacks some.
	Partial bool
	// Untraced: a lock FOR UPDATE on a version that nobody else sees may be one on an existing row, which the transaction has updated.
	Untraced bool
}

// place is a row version in the database.
type place struct {
	file File
	tid  TID
}

// RowLocks lists its row locks, by file.
func (t *Transaction) RowLocks() []FileLocks {
	if t.locks.marks == 0 && len(t.locks.unlisted) == 0 {
		return nil
	}
	files := map[File]map[TID]RowLock{}
	for file := range t.locks.unlisted {
		files[file] = map[TID]RowLock{}
	}
	replaced := t.ownVersions()
	for p := range t.locks.pages {
		for _, lock := range t.locksOn(p) {
			lock, needed := onExistingRow(lock, p.file, replaced)
			if !needed {
				continue
			}
			if files[p.file] == nil {
				files[p.file] = map[TID]RowLock{}
			}
			files[p.file][lock.TID] = RowLock{lock.TID, max(lock.Strength, files[p.file][lock.TID].Strength)}
		}
	}
	var all []FileLocks
	for file, rows := range files {
		_, partial := t.locks.unlisted[file]
		all = append(all, FileLocks{File: file, Partial: partial, Untraced: t.locks.forgetful, Rows: slices.SortedFunc(maps.Values(rows), func(a, b RowLock) int {
			return cmp.Or(cmp.Compare(a.TID.Block, b.TID.Block), cmp.Compare(a.TID.Offset, b.TID.Offset))
		})})
	}
	slices.SortFunc(all, func(a, b FileLocks) int { return cmp.Compare(a.File.Node, b.File.Node) })
	return all
}

// locksOn gives its strongest lock on each version of a page, unless its change of that version covers it.
func (t *Transaction) locksOn(p page) map[uint16]RowLock {
	locks := map[uint16]RowLock{}
	for _, m := range t.locks.table.marks[p] {
		if m.owner != t || t.aborted[m.xid] {
			continue
		}
		lock, locked := locks[m.offset]
		switch {
		case m.kind == markLocked:
			locks[m.offset] = RowLock{TID{p.block, m.offset}, max(lock.Strength, m.strength)}
		case locked && m.kind.covers(lock.Strength):
			delete(locks, m.offset)
		}
	}
	return locks
}

// ownVersions maps the versions that it is known to have written to those that they replace; to the zero TID for an insert.
func (t *Transaction) ownVersions() map[place]TID {
	replaced := make(map[place]TID, len(t.locks.written))
	for _, v := range t.locks.written {
		if t.aborted[v.xid] {
			continue
		}
		if first, again := replaced[place{v.file, v.old}]; again {
			v.old = first
		}
		replaced[place{v.file, v.tid}] = v.old
	}
	return replaced
}

// onExistingRow moves a lock on the transaction's own version to the one that others see. It is not needed if they see none, or if the
// update covers it.
func onExistingRow(lock RowLock, file File, replaced map[place]TID) (_ RowLock, needed bool) {
	old, own := replaced[place{file, lock.TID}]
	if !own {
		return lock, true
	}
	return RowLock{old, lock.Strength}, old != TID{} && !markUpdated.covers(lock.Strength)
}
