package capture

import (
	"context"

	"mtm/internal/mtm"
	"mtm/logrep/internal/wal"
)

// LockedRows returns the rows of replicated tables that an open transaction has locked within span, in the order of locking. If whole is false,
// some rows are missing. Any error is an *mtm.Error.
func (c *Capture) LockedRows(ctx context.Context, span mtm.LockSpan) (rows []mtm.TakenRow, whole bool, err error) {
	var exclusive []uint32
	listed := true
	locks, err := afterWALFlush(ctx, c, func(ctx context.Context, a *auditing) (locks []wal.TakenLock, err error) {
		s := a.stream
		s.logMu.Lock()
		defer s.logMu.Unlock()
		if err := s.log.CatchUpOn(ctx, a.conn, a.end); err != nil {
			return nil, err
		}
		if txn := s.log.Transaction(span.XID); txn != nil {
			locks, listed = txn.Taken(span)
			exclusive = txn.Exclusive()
		}
		return locks, nil
	})
	if err != nil {
		return nil, false, rowLockRefusal(err)
	}
	if len(locks) == 0 {
		return nil, true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, auditWait)
	defer cancel()
	if rows, whole, err = c.namer.Name(ctx, locks, exclusive); err != nil {
		return nil, false, rowLockRefusal(err)
	}
	return rows, whole && listed, nil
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
