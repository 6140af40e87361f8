package wal

import (
	"slices"

	"mtm"
)

// TakenLock is a record of a row lock. Unlike a RowLock, it is listed whatever the transaction has done to the row since.
type TakenLock struct {
	XID  uint32 // of the subtransaction
	File File
	RowLock
	Earlier bool // than the span's Since
	at      mtm.LSN
	multi   bool // the row has other locks too
}

// takenLog is the latest row locks of a transaction, oldest first: at least mtm.MaxLockedRows.
type takenLog struct {
	locks     []TakenLock
	forgotten mtm.LSN // of the last that was dropped
}

func (l *takenLog) add(lock TakenLock) {
	if len(l.locks) == 2*mtm.MaxLockedRows {
		l.forgotten = l.locks[mtm.MaxLockedRows-1].at
		l.locks = slices.Delete(l.locks, 0, mtm.MaxLockedRows)
	}
	l.locks = append(l.locks, lock)
}

// Taken lists the row locks of a span, in their order. A version of its own is given as the one that it has replaced, which others see.
// If whole is false, the earliest from span.Since on are missing.
func (t *Transaction) Taken(span mtm.LockSpan) (locks []TakenLock, whole bool) {
	first, _ := slices.BinarySearchFunc(t.taken.locks, span.Earlier, func(l TakenLock, at mtm.LSN) int {
		if l.at < at {
			return -1
		}
		return 1
	})
	replaced := t.ownVersions()
	updated := make(map[place]bool, len(replaced))
	for _, v := range t.locks.written {
		updated[place{v.file, v.old}] = updated[place{v.file, v.old}] || !t.aborted[v.xid]
	}
	locks = slices.DeleteFunc(slices.Clone(t.taken.locks[first:]), func(l TakenLock) bool {
		if l.at >= span.Since {
			return t.aborted[l.XID] && !span.Undone
		}
		// An update may lock its row, but leaves only FOR KEY SHARE on the new version. So a stronger lock on that has a record of its own.
		passed := updated[place{l.File, l.TID}] && !l.multi && span.Weakest > mtm.ForKeyShare.Mode()
		return t.aborted[l.XID] || l.Strength.Mode().Mode() < span.Weakest || passed
	})
	for i, l := range locks {
		locks[i].Earlier = l.at < span.Since
		if old := replaced[place{l.File, l.TID}]; old != (TID{}) {
			locks[i].TID = old
		}
	}
	return locks, t.taken.forgotten < span.Since
}
