package wal

import (
	"slices"

	"mtm/internal/mtm"
)

// TakenLock is a row lock as the WAL recorded it when it was taken, or the lock that an update or a delete implies. Unlike a RowLock, it is listed
// even if the transaction has since updated or deleted the row.
type TakenLock struct {
	XID  uint32 // the transaction or subtransaction that took the lock
	File File
	RowLock
	// Earlier is true if the lock was taken before the current statement (LockSpan.Since). It is listed because the statement may have locked the row
	// again, which writes no WAL.
	Earlier bool
	at      mtm.LSN
	multi   bool // the row's xmax is a multixact, so the lock is not taken for the one that an UPDATE takes in passing
	implied bool // by an update or a delete
}

// takenLog holds a transaction's latest row locks, oldest first. It remembers at least mtm.MaxLockedRows of them.
type takenLog struct {
	locks     []TakenLock
	forgotten mtm.LSN       // the WAL position of the last lock that was dropped from the log
	files     []FileChanges // up to MaxTakenFiles+1
}

// FileChanges is a file in which a transaction has locked or written rows, even if it has rolled that back.
type FileChanges struct {
	File File
	mtm.Changes
}

// MaxTakenFiles is how many files of a transaction are listed.
const MaxTakenFiles = 100

func (l *takenLog) note(file File, changes mtm.Changes) {
	for i := len(l.files) - 1; i >= 0; i-- {
		if l.files[i].File == file {
			l.files[i].Changes |= changes
			return
		}
	}
	if len(l.files) <= MaxTakenFiles {
		l.files = append(l.files, FileChanges{file, changes})
	}
}

// TakenFiles lists the files in which t has locked or written rows. If they are more than MaxTakenFiles, some may be missing.
func (t *Transaction) TakenFiles() []FileChanges { return slices.Clone(t.taken.files) }

// change records that the record r updates or deletes the row version at offset of its page p.
func (l *takenLog) change(r *record, p page, offset uint16, strength Strength, changes mtm.Changes) {
	l.add(TakenLock{XID: r.xid, File: p.file, RowLock: RowLock{TID{p.block, offset}, strength}, at: r.start, implied: true}, changes)
}

func (l *takenLog) add(lock TakenLock, changes mtm.Changes) {
	l.note(lock.File, changes)
	if len(l.locks) == 2*mtm.MaxLockedRows {
		l.forgotten = l.locks[mtm.MaxLockedRows-1].at
		l.locks = slices.Delete(l.locks, 0, mtm.MaxLockedRows)
	}
	l.locks = append(l.locks, lock)
}

// Taken lists, in WAL order, the row locks that t took from position span.Since on, so that they can be taken cluster-wide. Locking a row again
// writes no WAL, so it adds those from span.Earlier on that are at least as strong as span.Weakest. A lock on a version that t wrote is reported on
// the version that other sessions see. whole is false if some from span.Since on were forgotten.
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
		// A lock from before the statement, on a row version that t has since updated, may be the update's own. Omit it unless the statement locks
		// FOR KEY SHARE, the only mode that an update carries over to the new version: any stronger lock on that version has its own WAL record.
		passed := updated[place{l.File, l.TID}] && !l.multi && span.Weakest > mtm.ForKeyShare.Mode()
		return t.aborted[l.XID] || l.Strength.Mode().Mode() < span.Weakest || passed || l.implied
	})
	for i, l := range locks {
		locks[i].Earlier = l.at < span.Since
		if old := replaced[place{l.File, l.TID}]; old != (TID{}) {
			locks[i].TID = old
		}
	}
	return locks, t.taken.forgotten < max(span.Since, 1)
}
