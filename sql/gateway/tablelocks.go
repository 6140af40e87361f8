package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"mtm"
	"mtm/sql/statement"
)

// Before a statement whose text shows its table locks, the session takes each table's key from the lock manager, so that statements of
// different nodes queue in one order. Then it reserves the tables on the other members, and last the statement locks them here.
// All this only orders waits. Safety rests on the appliers, which lock what the payload changes and what its footprint lists.

// Reservation is the table locks that the other members hold for one transaction. They are taken in steps, numbered from 0.
// A member that cannot hold them is passed over. One goroutine uses it.
type Reservation interface {
	// Lock waits until all members hold the tables, or until ctx ends. The error is 55P03, with nowait, or 40P01.
	Lock(ctx context.Context, step int, tables []mtm.TableLock, nowait bool) *mtm.Error
	// Bind names the transaction before it is prepared, so that it is applied under these locks.
	Bind(gid mtm.GID)
	// Keep releases all but the first steps. Keep(0) ends the reservation.
	Keep(steps int)
}

// tableLocks is what the session's transaction holds on other nodes. session.mu guards it; only the client's goroutine changes steps.
type tableLocks struct {
	reservation Reservation     // nil while there is no step
	steps       [][]lockedTable // one per statement
	gid         mtm.GID         // of its commit
	stale       bool            // PostgreSQL may have released some of them here
}

const (
	maxLockSteps = 1000 // statements of a transaction that lock tables in advance
	// releaseLag is how long NOWAIT waits for a key: its last holder gives it up just after its client is answered.
	releaseLag = 250 * time.Millisecond

	codeLockNotAvailable = "55P03"
)

// doubt notes, if ended, that the transaction or a subtransaction may have ended.
func (t *tableLocks) doubt(ended bool) { t.stale = t.stale || ended && len(t.steps) > 0 }

// locksTables reports whether the text of st, which may be nil, shows table locks.
func locksTables(st *statement.Statement) bool { return st != nil && st.Locks != nil }

// lockTables takes the table locks of stmts in the cluster. They are appended next, in an open block and before a Sync.
// If it fails, the client gets the error, and PostgreSQL skips them.
func (s *session) lockTables(ctx context.Context, stmts ...*statement.Statement) {
	if s.srv.conf.Reserve == nil || s.srv.conf.Locks == nil {
		return
	}
	for _, st := range stmts {
		if !locksTables(st) || len(st.Locks.Tables) == 0 {
			continue
		}
		plan, ok := s.planLocks(st.Locks)
		if !ok {
			return
		}
		s.reviewTables()
		if len(plan.tables) == 0 || len(s.tx.tables.steps) >= maxLockSteps {
			continue
		}
		if e := s.lockStep(ctx, plan); e != nil {
			s.provoke(e, false)
			return
		}
	}
}

// lockStep takes the keys and reservations of one statement, or none of them.
func (s *session) lockStep(ctx context.Context, plan lockPlan) *mtm.Error {
	s.mu.Lock()
	t := &s.tx.tables
	step := len(t.steps)
	if t.steps = append(t.steps, plan.tables); step == 0 {
		t.reservation = s.srv.conf.Reserve(s.pid)
	}
	s.mu.Unlock()
	if plan.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, plan.timeout, plan.expired)
		defer cancel()
	}
	all, e := s.takeKeys(ctx, plan)
	if all {
		locks := make([]mtm.TableLock, len(plan.tables))
		for i, table := range plan.tables {
			locks[i] = table.TableLock
		}
		e = s.awaitElsewhere(ctx, func(ctx context.Context) *mtm.Error { return t.reservation.Lock(ctx, step, locks, plan.nowait) })
	}
	if !all || e != nil {
		s.keepTables(step)
	}
	return e
}

// takeKeys takes the tables' keys. With false and no error, the statement is to go on without keys and reservations.
func (s *session) takeKeys(ctx context.Context, plan lockPlan) (all bool, e *mtm.Error) {
	for _, table := range plan.tables {
		got := false
		acquire := func(ctx context.Context, try bool) *mtm.Error {
			return s.awaitElsewhere(ctx, func(ctx context.Context) (e *mtm.Error) {
				got, e = s.srv.conf.Locks.Acquire(ctx, s.pid, table.key(), table.Mode, try)
				return e
			})
		}
		switch e = acquire(ctx, true); {
		case e != nil && e.Code == mtm.CodeNotSupported: // a member of an older release
			return false, nil
		case e != nil || got:
		case table.Used: // the key's holder may be waiting for this session, which PostgreSQL would let go first
			return false, nil
		case plan.nowait:
			brief, cancel := context.WithTimeoutCause(ctx, releaseLag, &mtm.Error{
				Code: codeLockNotAvailable, Msg: fmt.Sprintf("could not obtain lock on relation %q", table.Name),
			})
			e = acquire(brief, false)
			cancel()
		case !s.queueBehindHolder(table):
			return false, nil
		default:
			e = acquire(ctx, false)
		}
		if e != nil {
			return false, e
		}
	}
	return true, nil
}

// queueBehindHolder waits for the key's holder in PostgreSQL, where that holds the table too, itself or by a reservation. So pg_locks
// shows the wait, and PostgreSQL finds local deadlocks. false: the transaction has failed, and the client has the error.
func (s *session) queueBehindHolder(table lockedTable) bool {
	if !table.Lockable {
		return true
	}
	for _, text := range []string{
		"SAVEPOINT _mtm_wait", "LOCK TABLE ONLY " + table.Quoted + " IN " + table.Mode.SQL() + " MODE", "ROLLBACK TO _mtm_wait", "RELEASE _mtm_wait",
	} {
		s.inPipeline(func() { s.injectOnce(text, roleOurs) })
	}
	_, ok := s.answered()
	s.mu.Lock()
	s.tx.tables.stale = false // that ROLLBACK has released nothing of the client's
	s.mu.Unlock()
	return ok
}

// awaitElsewhere runs a wait that PostgreSQL knows nothing of. It ends with ctx, a cancel request, Doom or the session's process.
func (s *session) awaitElsewhere(ctx context.Context, wait func(context.Context) *mtm.Error) *mtm.Error {
	waiting, done := s.abortable(ctx)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		select {
		case <-s.over:
		case <-waiting.Done():
		}
		done()
	}()
	e := wait(waiting)
	interrupted := waiting.Err() != nil
	done()
	<-watched
	s.mu.Lock()
	defer s.mu.Unlock()
	var expired *mtm.Error
	switch {
	case s.conflict.aborting():
		return s.conflict.takeCause(now())
	case !interrupted:
		return e
	case errors.As(context.Cause(ctx), &expired):
		return expired
	}
	return asError(context.Canceled)
}

// bindTables tells the other members under which GID the transaction commits. The session has its permit.
func (s *session) bindTables() {
	if r := s.tx.tables.reservation; r != nil {
		s.mu.Lock()
		s.tx.tables.gid = s.commit.gid
		s.mu.Unlock()
		r.Bind(s.commit.gid)
	}
}

// tablesDue reports whether reviewTables has work, and may run; mu is held. For the client's goroutine.
func (s *session) tablesDue() bool {
	return s.tx.tables.stale && s.queue.syncs == 0 && !s.ext.open && len(s.ext.metas) == 0
}

// reviewTables releases in the cluster what PostgreSQL has released here. Everything that was sent must have been answered.
func (s *session) reviewTables() {
	s.mu.Lock()
	t, began := s.tx.tables, s.tx.began
	s.tx.tables.stale = false
	s.mu.Unlock()
	switch {
	case !t.stale:
	case !began:
		s.keepTables(0)
	default:
		s.keepTables(s.stepsHeld(t.steps))
	}
}

// keepTables releases all but the first steps: the reservations, and then the keys, whose next holder finds the tables free.
func (s *session) keepTables(steps int) {
	t := &s.tx.tables
	if len(t.steps) <= steps {
		return
	}
	t.reservation.Keep(steps)
	kept := slices.Concat(t.steps[:steps]...)
	for _, table := range slices.Concat(t.steps[steps:]...) {
		if !slices.ContainsFunc(kept, func(k lockedTable) bool { return k.TableLock == table.TableLock }) {
			s.srv.conf.Locks.Release(s.pid, table.key(), table.Mode, t.gid)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.steps = t.steps[:steps]; steps == 0 {
		*t = tableLocks{}
	}
}

// inKeyOrder is the order in which all sessions take the tables of one statement; the strongest mode comes first.
func inKeyOrder(a, b lockedTable) int {
	return cmp.Or(cmp.Compare(a.Schema, b.Schema), cmp.Compare(a.Name, b.Name), cmp.Compare(b.Mode, a.Mode))
}
