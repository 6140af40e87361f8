package capture

import (
	"context"

	"mtm"
	"mtm/logrep/internal/wal"
)

// LockedRows gives the rows of replicated tables that the open transaction xid has locked from position since on, in that order, and the
// subtransaction of each. undone includes those that were rolled back. If whole is false, some are missing. If not nil, the error is an *mtm.Error.
func (c *Capture) LockedRows(ctx context.Context, xid uint32, since mtm.LSN, undone bool) (rows []mtm.LockedRow, subxids []uint32, whole bool, err error) {
	var exclusive []uint32
	listed := true
	locks, err := errand(ctx, c, func(ctx context.Context, a *auditing) (locks []wal.TakenLock, err error) {
		s := a.stream
		s.logMu.Lock()
		defer s.logMu.Unlock()
		if err := s.log.CatchUpOn(ctx, a.conn, a.end); err != nil {
			return nil, err
		}
		if txn := s.log.Transaction(xid); txn != nil {
			locks, listed = txn.TakenSince(since, undone)
			exclusive = txn.Exclusive()
		}
		return locks, nil
	})
	if err != nil {
		return nil, nil, false, unlisted(err)
	}
	if len(locks) == 0 {
		return nil, nil, true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, auditWait)
	defer cancel()
	if rows, subxids, whole, err = c.namer.Name(ctx, locks, exclusive); err != nil {
		return nil, nil, false, unlisted(err)
	}
	return rows, subxids, whole && listed, nil
}

// OccupyRows is rowclaim.Occupier.Occupy.
func (c *Capture) OccupyRows(ctx context.Context, pid uint32, rows []mtm.LockedRow) (leave func() (blocked bool), err error) {
	ctx, cancel := context.WithTimeout(ctx, auditWait)
	defer cancel()
	if leave, err = c.occupier.Occupy(ctx, pid, rows); err != nil {
		return nil, unlisted(err)
	}
	return leave, nil
}

func unlisted(cause error) *mtm.Error {
	return &mtm.Error{
		Code: mtm.CodeSerialization, Msg: "could not lock the rows on all nodes", Detail: "This node could not read its write-ahead log, or the keys of the rows.",
		Hint: "The transaction might succeed if retried. See mtmctl status.", Err: cause,
	}
}
