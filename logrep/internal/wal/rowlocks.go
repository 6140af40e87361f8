package wal

import (
	"cmp"
	"maps"
	"slices"
)

// RowLock is a row lock that the other nodes must take explicitly, because the transaction has not also updated or deleted the row in a way that
// blocks as much.
//
// TID is the version of the row that other sessions see. So a lock on the transaction's own new version is reported on the version that it replaces,
// and FOR KEY SHARE follows other transactions' updates. Transaction.RowLocks may also return versions that nobody sees. Their TIDs may have been
// reused, so it may name more rows than are locked.
type RowLock struct {
	TID      TID
	Strength Strength
}

// FileLocks is a transaction's row locks in one table or partition.
type FileLocks struct {
	File File
	Rows []RowLock // the locked row versions with their lock modes, sorted by TID
	// Partial is true if the transaction had more than MaxRowLocks locks, so that Rows lacks some.
	Partial bool
	// Untraced is true if the transaction made too many updates to remember. A FOR UPDATE lock on a version that no other session sees is normally on
	// a newly inserted row, and can be ignored. Now it may be on an updated row that cannot be identified, so other nodes must lock the whole table.
	Untraced bool
}

// place identifies a row version by its file and TID.
type place struct {
	file File
	tid  TID
}

// RowLocks lists the transaction's row locks, grouped by file.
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
		all = append(all, FileLocks{File: file, Partial: partial, Untraced: t.locks.updatesTruncated, Rows: slices.SortedFunc(maps.Values(rows), func(a, b RowLock) int {
			return cmp.Or(cmp.Compare(a.TID.Block, b.TID.Block), cmp.Compare(a.TID.Offset, b.TID.Offset))
		})})
	}
	slices.SortFunc(all, func(a, b FileLocks) int { return cmp.Compare(a.File.Node, b.File.Node) })
	return all
}

// locksOn returns t's strongest lock on each row version of page p, by offset. It omits a lock that t's own change of the version covers.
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

// ownVersions maps each row version that t has written to the version that the row had before t, or to the zero TID if t inserted it. A locked row's
// key is read in another session, which sees only that earlier version. Writes beyond maxUpdates and maxInserts are missing.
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

// onExistingRow returns lock with the TID that other sessions see, if it is on a row version that the transaction wrote itself. needed is false if
// the other nodes need not take the lock: the transaction has inserted the row, or applying its update blocks as much as the lock does.
func onExistingRow(lock RowLock, file File, replaced map[place]TID) (_ RowLock, needed bool) {
	old, own := replaced[place{file, lock.TID}]
	if !own {
		return lock, true
	}
	return RowLock{old, lock.Strength}, old != TID{} && !markUpdated.covers(lock.Strength)
}
