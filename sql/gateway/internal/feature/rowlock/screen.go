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

// A slow run may block a remote transaction before it is judged. As long work it could have that refused, which is right only if the row is
// not that transaction's in the cluster. So the run is screened first: it takes the keys of what it has locked so far.

// Title says whether a statement has a right to the rows that it has locked on its node.
type Title uint8

// The titles.
const (
	Undecided Title = iota // that is being found out
	Entitled
	Intruding // another session holds one of them in the cluster
)

// screenLimit bounds one screening. After it the run counts as entitled, so that it comes to an end.
const screenLimit = 5 * time.Second

// screens is the state of a session's latest run, for other goroutines. The zero value is ready.
type screens struct {
	mu      sync.Mutex
	running *trial            // nil: no run is under way
	title   Title             // of a run that is being judged, or has been found intruding
	active  bool              // a run is under way, or is being judged
	ended   time.Time         // when that was last so
	against map[mtm.GID]Title // the remote transactions that the run blocks
	done    chan struct{}     // closed when the goroutine that screens has ended; nil: there is none
}

// Title is that of the session's statement against a remote transaction that it was seen to block after that time. Any goroutine may call it.
// It does not wait.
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

// serve screens t until each transaction that it blocks has had a screening that began after it was blocked.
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

// begin precedes a run. It does not wait.
func (s *screens) begin(t *trial) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running, s.active = t, true
}

// judging follows a run, which has that title until end. On return no screening is under way.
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

// end follows a run that is accepted or undone.
func (s *screens) end() {
	s.judging(Undecided)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.active, s.ended = false, time.Now()
}

// screen takes the keys of the rows that the run has locked so far. If one is denied, the next run waits for that row, or skips it.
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
	t.giveWay(rows, denied, t.waits())
	return Intruding
}

const xidSQL = "SELECT coalesce(max(backend_xid::text::int8), 0) FROM pg_stat_get_activity($1)"

// lockedSoFar gives the rows without keys that the transaction has locked in that mode or a stronger one. Where its statement began is not
// known yet, so they are all since the last that was judged.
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
