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

// A slow locking statement may block a remote transaction before it has asked for its cluster-wide row locks. As long-running work, the
// statement could get the remote transaction refused, which is right only if that transaction does not hold the row cluster-wide. Therefore the
// running statement is "screened" first: the gateway takes the cluster-wide locks for the rows that it has locked so far.

// Title says whether a statement may keep the rows that it has locked in PostgreSQL, given the cluster-wide row locks of other sessions.
type Title uint8

// These are the values of Title. Entitled means that the statement may keep its row locks.
const (
	Undecided Title = iota // the check is still under way
	Entitled
	Intruding // another session holds the cluster-wide lock on one of the rows
)

// screenLimit is the timeout of one screening. After a timeout the statement counts as Entitled, so that it can finish.
const screenLimit = 5 * time.Second

// screens lets other goroutines find out whether the session's running locking statement may keep its rows. The zero value is ready to use.
type screens struct {
	mu      sync.Mutex
	running *trial            // the statement that PostgreSQL is executing, or nil
	title   Title             // the Title of a run that is being checked by Judge, or was found Intruding
	active  bool              // a run is executing, or is being checked by Judge
	ended   time.Time         // when active last became false
	against map[mtm.GID]Title // the Title against each remote transaction that the run blocks
	done    chan struct{}     // closed when the goroutine of serve has ended; nil if there is none
}

// Title reports whether the session's statement may keep its row locks against the remote transaction blocked, which it was seen to block later
// than the time after. If necessary, Title starts a check in the background and returns Undecided. Any goroutine may call it.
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

// serve calls t.screen until each remote transaction that t blocks has a result from a call that began after the transaction was blocked.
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

// begin records that a run of the statement t is starting. It does not wait.
func (s *screens) begin(t *trial) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running, s.active = t, true
}

// judging records that the run has finished executing, and has the given title until end is called. It waits for a screening that is under way.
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

// end records that the run was accepted or undone.
func (s *screens) end() {
	s.judging(Undecided)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.active, s.ended = false, time.Now()
}

// screen takes the cluster-wide locks for the rows that the running statement has locked so far. If a lock is denied, screen returns Intruding,
// and the next run waits for that row or skips it.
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

// lockedSoFar returns the rows that the transaction has locked in mode weakest or stronger, and has no cluster-wide locks for. The WAL position
// at which the running statement began is not known yet, so the search starts at the end of the last accepted run.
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
