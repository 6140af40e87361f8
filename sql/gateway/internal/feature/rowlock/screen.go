package rowlock

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm"
	"mtm/sql/gateway/internal/own"
)

// A slow SELECT FOR UPDATE may block the apply of another node's transaction before it has asked for its cluster-wide row locks. Long-running work
// wins conflicts, so the statement could get that transaction aborted, which is right only if the transaction does not hold the row cluster-wide.
// Therefore the running statement is "screened" first: the gateway takes the cluster-wide locks for the rows that it has locked so far.

// Title says whether a statement may keep the rows that it has locked in PostgreSQL, given the cluster-wide row locks of other sessions.
type Title uint8

// These are the results of checking a statement's row locks in PostgreSQL against the cluster-wide row locks of other sessions. Entitled means that
// the statement may keep its row locks.
const (
	Undecided Title = iota // it is not known yet whether other sessions hold the statement's rows cluster-wide
	Entitled
	Intruding // the statement has locked a row whose cluster-wide lock another session holds
)

// screenLimit is the timeout for checking whether other sessions hold cluster-wide locks on the rows that a running statement has locked so far.
// After a timeout the statement may keep its row locks, so that it can finish.
const screenLimit = 5 * time.Second

// screens lets other goroutines find out whether the session's running statement, such as SELECT FOR UPDATE, may keep the rows that it has locked in
// PostgreSQL, or has locked one that another session holds cluster-wide. The zero value is ready to use.
type screens struct {
	mu      sync.Mutex
	running *trial // the statement that PostgreSQL is executing, or nil
	// title is Intruding once the statement is known to have locked a row whose cluster-wide lock another session holds, and otherwise Undecided.
	title Title
	// active is set from the start of an execution of a locking statement until that execution is accepted or undone. Meanwhile the statement may
	// have rows locked in PostgreSQL without their cluster-wide locks.
	active bool
	// ended is when an execution of a locking statement was last accepted or undone. A lock conflict that was observed earlier may be gone by now.
	ended time.Time
	// against records, for each remote transaction that waits for a row of the running statement, whether the statement may keep its row locks.
	against map[mtm.GID]Title
	// done is closed when the background goroutine that checks the running statement's row locks has ended. It is nil if no such goroutine runs.
	done chan struct{}
}

// Title reports whether the session's statement may keep its row locks in PostgreSQL, or has locked a row that another session holds cluster-wide.
// blocked is a remote transaction that was seen waiting for the statement, at some moment later than after. If necessary, Title starts a check in the
// background and returns Undecided. Any goroutine may call it.
func (f *Feature) Title(blocked mtm.GID, after time.Time) Title {
	s := &f.screens
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case after.Before(s.ended):
		return Undecided
	case !s.active:
		return Entitled
	case s.running == nil || s.title == Intruding:
		return s.title
	}
	title, asked := s.against[blocked]
	if !asked {
		if s.against == nil {
			s.against = map[mtm.GID]Title{}
		}
		if s.against[blocked] = Undecided; s.done == nil {
			s.done = make(chan struct{})
			go s.serve(s.running)
		}
	}
	return title
}

// serve checks, in the background, whether other sessions hold cluster-wide locks on the rows that the running statement t has locked. It repeats the
// check until each remote transaction that waits for t has a result from a check that began after its wait did.
func (s *screens) serve(t *trial) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.running == t && s.title != Intruding {
		due := slices.DeleteFunc(slices.Collect(maps.Keys(s.against)), func(gid mtm.GID) bool { return s.against[gid] != Undecided })
		if len(due) == 0 {
			break
		}
		s.mu.Unlock()
		title := t.screen()
		if s.mu.Lock(); title == Intruding {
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

// judging records that PostgreSQL has finished executing the locking statement, whose cluster-wide row locks are now being requested. Until end is
// called, title is the answer to whether the statement may keep its rows. judging waits for a background check that is under way.
func (s *screens) judging(title Title) {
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

// end records that an execution of the locking statement is over: it was accepted, or it was rolled back and has released its rows.
func (s *screens) end() {
	s.judging(Undecided)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.active, s.ended = false, time.Now()
}

// screen takes the cluster-wide locks for the rows that the running statement has locked in PostgreSQL so far. If another session holds one of them,
// screen returns Intruding, and the statement's next execution waits for that row or skips it.
func (t *trial) screen() Title {
	if t.Sure() {
		return Entitled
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
		return Entitled
	}
	t.planRetry(rows, denied, t.waits())
	return Intruding
}

const xidSQL = "SELECT coalesce(max(backend_xid::text::int8), 0) FROM pg_stat_get_activity($1)"

// lockedSoFar returns the rows that the transaction has locked in mode weakest or stronger, and has no cluster-wide locks for. The WAL position at
// which the running statement began is not known yet, so the search of the WAL starts where the previous locking statement ended.
func (f *Feature) lockedSoFar(ctx context.Context, weakest mtm.LockMode) ([]mtm.LockedRow, error) {
	xid, err := own.LookUp(f.Own, func(ctx context.Context, conn *pgx.Conn) (xid uint32, err error) {
		err = conn.QueryRow(ctx, xidSQL, f.PID).Scan(&xid)
		return xid, err
	})
	if xid == 0 {
		return nil, err
	}
	from := logMark{xid: uint64(xid), weakest: weakest}
	f.mu.Lock()
	if uint32(f.claimed.xid) == xid {
		from.xid, from.at = f.claimed.xid, f.claimed.at
	}
	f.mu.Unlock()
	found, err := f.find(ctx, from, false)
	return slices.DeleteFunc(found.rows, func(row mtm.LockedRow) bool { return row.Mode < weakest }), err
}
