package wal

import "mtm/internal/mtm"

// Tally sums up a transaction's row locks in one file, whether or not the other nodes need them.
type Tally struct {
	// Locks is at least the number of rows that the transaction has locked, in any strength. The lock that an UPDATE or DELETE takes does not count.
	Locks int
	// Rekeyed is true if the transaction may have deleted one of those rows, or changed a key of one.
	Rekeyed bool
}

// tallies has a Tally for each file in which a transaction has locked a row, and the count of locks by subtransaction.
type tallies map[File]*fileTally

type fileTally struct {
	locks   map[uint32]int
	rekeyed bool
}

func (t *tallies) count(file File, xid uint32, locks int) {
	if *t == nil {
		*t = tallies{}
	}
	if (*t)[file] == nil {
		(*t)[file] = &fileTally{locks: map[uint32]int{}}
	}
	(*t)[file].locks[xid] += locks
}

func (t tallies) rekey(file File) {
	if of := t[file]; of != nil {
		of.rekeyed = true
	}
}

// any reports whether the transaction may have locked a row of file, other than by changing it.
func (t tallies) any(file File) bool {
	if of := t[file]; of != nil {
		for _, locks := range of.locks {
			if locks > 0 {
				return true
			}
		}
	}
	return false
}

// Tallies returns a Tally for each file in which the transaction has row locks.
func (t *Transaction) Tallies() map[File]Tally {
	all := make(map[File]Tally, len(t.locks.tallies))
	for file, of := range t.locks.tallies {
		sum := Tally{Rekeyed: of.rekeyed}
		for xid, n := range of.locks {
			if !t.aborted[xid] {
				sum.Locks += n
			}
		}
		if sum.Locks > 0 {
			all[file] = sum
		}
	}
	return all
}

// LastUpdates returns where the record of the transaction's last update of each row of file begins, by the TID that a RowLock has. Logical decoding
// gives a change the same position. It returns nil if the transaction has made too many updates to remember.
func (t *Transaction) LastUpdates(file File) map[TID]mtm.LSN {
	if t.locks.updatesTruncated {
		return nil
	}
	replaced, last := t.ownVersions(), map[TID]mtm.LSN{}
	for _, v := range t.locks.written {
		if v.file == file && v.old != (TID{}) && !t.aborted[v.xid] {
			last[replaced[place{file, v.tid}]] = v.at
		}
	}
	return last
}
