package capture

import (
	"context"

	"mtm/internal/mtm"
	"mtm/logrep/internal/wal"
)

// LockedRows returns the rows of replicated tables that an open transaction has locked or changed within span. Any error is an *mtm.Error.
func (c *Capture) LockedRows(ctx context.Context, span mtm.LockSpan) (mtm.TakenRows, error) {
	type logged struct {
		locks     []wal.TakenLock
		files     []wal.FileChanges
		exclusive []uint32
		whole     bool
		end       mtm.LSN
	}
	l, err := afterWALFlush(ctx, c, func(ctx context.Context, a *auditing) (logged, error) {
		s, l := a.stream, logged{whole: true, end: a.end}
		s.logMu.Lock()
		defer s.logMu.Unlock()
		if err := s.log.CatchUpOn(ctx, a.conn, a.end); err != nil {
			return l, err
		}
		if txn := s.log.Transaction(span.XID); txn != nil {
			l.locks, l.whole = txn.Taken(span)
			if l.exclusive = txn.Exclusive(); span.Sums {
				l.files = txn.TakenFiles()
			}
		}
		return l, nil
	})
	if err != nil {
		return mtm.TakenRows{}, rowLockRefusal(err)
	}
	if len(l.files) > wal.MaxTakenFiles {
		return mtm.TakenRows{Tables: []mtm.TakenTable{{Name: mtm.EveryTable}}, End: l.end}, nil
	}
	if span.Sums && !l.whole {
		l.locks = nil
	}
	ctx, cancel := context.WithTimeout(ctx, auditWait)
	defer cancel()
	taken, err := c.namer.Name(ctx, l.locks, l.files, l.exclusive)
	if err != nil {
		return taken, rowLockRefusal(err)
	}
	taken.Whole, taken.End = taken.Whole && l.whole, l.end
	return taken, nil
}

// RowAt returns the row at place, unless its key cannot be read.
func (c *Capture) RowAt(ctx context.Context, place mtm.RowPlace) (row mtm.LockedRow, found bool) {
	ctx, cancel := context.WithTimeout(ctx, auditWait)
	defer cancel()
	lock := wal.TakenLock{File: wal.File{Tablespace: place.Tablespace, Node: place.File}, RowLock: wal.RowLock{TID: wal.TID{Block: place.Block, Offset: place.Offset}}}
	taken, err := c.namer.Name(ctx, []wal.TakenLock{lock}, nil, nil)
	if err != nil || len(taken.Rows) == 0 {
		return row, false
	}
	row = taken.Rows[0].LockedRow
	row.Mode = place.Mode
	return row, true
}

// SearchRows finds the local copies of rows that other nodes have locked, from ids, the hashes of their keys, so that SKIP LOCKED can skip them. A
// hash has no index, so it scans only the given number of heap pages around the row near.
func (c *Capture) SearchRows(ctx context.Context, near mtm.LockedRow, pages uint32, ids []mtm.RowID) ([]mtm.LockedRow, error) {
	ctx, cancel := context.WithTimeout(ctx, auditWait)
	defer cancel()
	return c.namer.Search(ctx, near, pages, ids)
}

// OccupyRows locks rows in the local PostgreSQL that transactions on other nodes have locked, so that backend pid finds them locked, as SKIP LOCKED
// and NOWAIT require. leave releases the rows, and reports whether the backend has waited for one of them.
func (c *Capture) OccupyRows(ctx context.Context, pid uint32, rows []mtm.LockedRow) (leave func() (blocked bool), err error) {
	ctx, cancel := context.WithTimeout(ctx, auditWait)
	defer cancel()
	if leave, err = c.occupier.Occupy(ctx, pid, rows); err != nil {
		return nil, rowLockRefusal(err)
	}
	return leave, nil
}

func rowLockRefusal(cause error) *mtm.Error {
	return &mtm.Error{
		Code: mtm.CodeSerialization, Msg: "could not lock the rows on all nodes", Detail: "This node could not read its write-ahead log, or the keys of the rows.",
		Hint: "The transaction might succeed if retried. See mtmctl status.", Err: cause,
	}
}
