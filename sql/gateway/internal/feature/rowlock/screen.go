package rowlock

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
)

// A slow SELECT FOR UPDATE may lock a row in PostgreSQL, before it has the row's cluster-wide lock, and so block a remote transaction that is being
// applied. mtm normally lets an older, long-running statement win, which is wrong if the remote transaction has that cluster-wide lock. So the
// gateway first requests the cluster-wide locks for the rows locked so far. If one is denied, the statement is undone instead.

// screenLimit is the timeout for checking whether other sessions hold cluster-wide locks on the rows that a running statement has locked so far.
// After a timeout none are assumed to, so the statement is not undone in favor of a remote transaction that it blocks, and can finish.
const screenLimit = 5 * time.Second

// screens decides whether a running statement, such as SELECT FOR UPDATE, may win against a remote transaction that waits for one of its rows. It may
// not, and is undone, if another session holds the cluster-wide lock on a row that it has locked in PostgreSQL. The zero value is ready to use.
type screens struct {
	mu      sync.Mutex
	running *trial // the statement that PostgreSQL is executing, or nil
	// title is Intruding once the statement is known to have locked, in PostgreSQL, a row that another session holds cluster-wide, and otherwise
	// Undecided. That can happen because cluster-wide locks are requested last. The statement then loses to any remote transaction that it blocks.
	title api.RowTitle
	// active is set while a statement such as SELECT FOR UPDATE may have rows locked in PostgreSQL without their cluster-wide locks: from the start
	// of an execution until the gateway has obtained those locks, or has rolled the execution back.
	active bool
	// ended is when an execution of a statement such as SELECT FOR UPDATE last got its cluster-wide locks or was rolled back. A rollback unlocks its
	// rows, so a lock conflict that was seen before this time may be gone, and must not abort a remote transaction.
	ended time.Time
	// against records, for each remote transaction that waits for a row of the running statement, whether the statement has locked a row that another
	// session holds cluster-wide. If it has, the statement is undone, and the remote transaction is not aborted.
	against map[mtm.GID]api.RowTitle
	// done is closed when the background goroutine that checks the running statement's row locks has ended. It is nil if no such goroutine runs.
	done chan struct{}
}

// Title reports whether the session's running statement may win a lock conflict against the remote transaction blocked. It may not if it has locked a
// row that another session holds cluster-wide. Undecided means "ask again": the check is still running, or the statement has ended or been undone
// since after, the time when the conflict was seen. Any goroutine may call Title.
func (f *Feature) Title(blocked mtm.GID, after time.Time) api.RowTitle {
	s := &f.screens
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case after.Before(s.ended):
		return api.RowsUndecided
	case !s.active:
		return api.RowsEntitled
	case s.running == nil || s.title == api.RowsIntruding:
		return s.title
	}
	title, asked := s.against[blocked]
	if !asked {
		if s.against == nil {
			s.against = map[mtm.GID]api.RowTitle{}
		}
		if s.against[blocked] = api.RowsUndecided; s.done == nil {
			s.done = make(chan struct{})
			go s.serve(s.running)
		}
	}
	return title
}

// serve checks, in the background, whether other sessions hold cluster-wide locks on the rows that the running statement t has locked. If so, t is
// undone; otherwise a remote transaction that waits for t may be aborted. t keeps locking rows, so each new waiter gets a new check.
func (s *screens) serve(t *trial) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.running == t && s.title != api.RowsIntruding {
		due := slices.DeleteFunc(slices.Collect(maps.Keys(s.against)), func(gid mtm.GID) bool { return s.against[gid] != api.RowsUndecided })
		if len(due) == 0 {
			break
		}
		s.mu.Unlock()
		title := t.screen()
		if s.mu.Lock(); title == api.RowsIntruding {
			s.title = title
		}
		for _, gid := range due {
			s.against[gid] = title
		}
	}
	close(s.done)
	s.done = nil
}

// begin records that PostgreSQL is starting to execute the locking statement t, whose row locks other goroutines may then ask about.
// It does not wait.
func (s *screens) begin(t *trial) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running, s.active = t, true
}

// judging records that PostgreSQL has finished executing a statement such as SELECT FOR UPDATE, whose cluster-wide row locks are now being requested.
// Until end is called, a remote transaction that needs those rows waits if title is Undecided, and wins if it is Intruding. judging first waits for
// any background goroutine that is checking the same.
func (s *screens) judging(title api.RowTitle) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = nil
	if done := s.done; done != nil {
		s.mu.Unlock()
		<-done
		s.mu.Lock()
	}
	s.title, s.against = title, nil
}

// end records that an execution of a statement such as SELECT FOR UPDATE has got its cluster-wide row locks, or was rolled back. From now on, lock
// conflicts with remote transactions are decided without checking who holds its rows cluster-wide.
func (s *screens) end() {
	s.judging(api.RowsUndecided)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.active, s.ended = false, time.Now()
}

// screen finds out whether a running statement, which blocks a remote transaction, has a right to the rows that it has locked so far, by requesting
// their cluster-wide locks. If one is denied, screen returns Intruding: the statement is to be undone and rerun, and then waits for that row or skips
// it.
func (t *trial) screen() api.RowTitle {
	if t.Sure() {
		return api.RowsEntitled
	}
	ctx, cancel := context.WithTimeout(context.Background(), screenLimit)
	defer cancel()
	rows, err := t.f.lockedSoFar(ctx, t.weakest)
	var denied []mtm.LockedRow
	if err == nil {
		var e *mtm.Error
		if denied, e = t.try(ctx, rows); e != nil {
			err = e
		}
	}
	if err != nil {
		t.f.Log.Warn("could not find out whether other nodes hold the rows of a slow statement; their transactions may fail", "err", err)
	}
	if len(denied) == 0 {
		return api.RowsEntitled
	}
	t.planRetry(ctx, rows, denied, t.waits())
	return api.RowsIntruding
}

// lockedSoFar returns the rows that the transaction has locked in mode weakest or stronger, and still needs cluster-wide locks for. PostgreSQL keeps
// no list of row locks, so they are read from the WAL. The running statement's start there is not known yet, so the search begins where the previous
// locking statement ended.
func (f *Feature) lockedSoFar(ctx context.Context, weakest mtm.LockMode) ([]mtm.LockedRow, error) {
	xid, err := f.transactionID(ctx)
	if xid == 0 {
		return nil, err
	}
	from := logMark{xid: xid, weakest: weakest}
	f.mu.Lock()
	if f.claimed.xid == xid {
		from.at = f.claimed.at
	}
	f.mu.Unlock()
	found, err := f.find(ctx, from, false)
	return slices.DeleteFunc(found.rows, func(row mtm.LockedRow) bool { return row.Mode < weakest }), err
}
