package gateway

import (
	"context"
	"strconv"

	"mtm/sql/gateway/internal/wire"

	"mtm"
)

// This file commits transactions that PostgreSQL cannot prepare: temporary objects, LISTEN and NOTIFY, WITH HOLD, exported
// snapshots. The session does all that the transaction does, says so in a message that makes PostgreSQL decode the
// transaction while it is open, and holds it until it is told how to end it.

// Order is what a session does with a transaction that it holds open.
type Order uint8

// The orders.
const (
	OrderConfirm Order = iota // give a sign of life
	OrderCommit
	OrderAbort
)

// openProbe finds out what would make PREPARE TRANSACTION fail, as far as PostgreSQL shows it: a temporary relation that is
// locked, or one that is gone; a cursor; a trigger that notifies. A serializable transaction is left to fail: its COMMIT may
// be refused, when it is too late for that.
const openProbe = "SELECT CASE WHEN pg_catalog.current_setting('transaction_isolation') OPERATOR(pg_catalog.=) 'serializable' THEN 'serializable' " +
	"WHEN EXISTS (SELECT FROM pg_catalog.pg_locks l LEFT JOIN pg_catalog.pg_class c ON c.oid OPERATOR(pg_catalog.=) l.relation " +
	"WHERE l.pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() AND (l.locktype OPERATOR(pg_catalog.=) 'relation' AND l.database OPERATOR(pg_catalog.<>) 0 " +
	"AND COALESCE(c.relpersistence, 't') OPERATOR(pg_catalog.=) 't' OR l.locktype OPERATOR(pg_catalog.=) 'object' " +
	"AND l.objid OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema())) " +
	"OR " + holdsCursor + " " +
	"OR EXISTS (SELECT FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_trigger t ON t.tgrelid OPERATOR(pg_catalog.=) l.relation AND NOT t.tgisinternal " +
	"JOIN pg_catalog.pg_proc p ON p.oid OPERATOR(pg_catalog.=) t.tgfoid WHERE l.pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() " +
	"AND p.prosrc OPERATOR(pg_catalog.~*) 'notify') THEN 'open' ELSE '' END"

// holdsCursor is true if the transaction has declared a cursor WITH HOLD, whose query runs at its COMMIT.
const (
	holdsCursor    = "EXISTS (SELECT FROM " + newHeldCursors + ")"
	newHeldCursors = "pg_catalog.pg_cursors WHERE is_holdable AND creation_time OPERATOR(pg_catalog.>=) pg_catalog.transaction_timestamp()"
)

// cursorLimit bounds how long such a query waits for a lock, and answers "" if there is none. The node's other commits wait for that
// COMMIT with their locks held: a deadlock that PostgreSQL cannot see.
const cursorLimit = "SELECT CASE WHEN " + holdsCursor + " THEN pg_catalog.set_config('lock_timeout', pg_catalog.current_setting('deadlock_timeout'), true) ELSE '' END"

// allowStreaming precedes the message that holds a transaction open. After a failed upsert PostgreSQL would not stream that message.
const allowStreaming = "SELECT mtm.allow_streaming()"

// do runs injected statements and waits for their end.
func (s *session) do(r role, which ...injected) (step, error) {
	s.resetStep(false)
	for _, w := range which {
		s.inject(w, r)
	}
	return s.carry()
}

// carry sends what was appended and waits for its end.
func (s *session) carry() (step, error) {
	if err := s.syncAndWait(false); err != nil {
		return step{}, err
	}
	return s.takeStep(), nil
}

// syncAndWait sends what was appended, with a Sync of ours behind it, and waits for all answers. his: an error that comes instead of the
// Sync's answer is the client's.
func (s *session) syncAndWait(his bool) error {
	s.asHis = his
	s.sync(true)
	s.asHis = false
	if err := s.send(); err != nil {
		return err
	}
	return s.waitReady()
}

// staysOpen reports whether the open block is one that PostgreSQL would not prepare. failure: the block has failed meanwhile, by
// Doom for one.
func (s *session) staysOpen() (open bool, failure *mtm.Error, err error) {
	s.mu.Lock()
	touched, temporary := s.tx.block.temporary, s.tx.temporary
	s.mu.Unlock()
	if !touched && !temporary {
		return false, nil, nil
	}
	st, err := s.do(roleAsk, injOpen)
	if err != nil || st.err != nil {
		return false, st.err, err
	}
	return st.value == "open" || touched && st.value == "", nil, nil
}

// commitOpen commits the open block without a PREPARE.
func (s *session) commitOpen(ctx context.Context, age uint64) (failure *mtm.Error, err error) {
	st, err := s.do(roleAsk, injImmediate, injFireDeferred, injPatient, injCursorLimit) // what deferred triggers write comes before the end
	if err == nil && st.err == nil && st.value != "" {
		st.err, err = s.checkHeldCursors()
	}
	if err != nil || st.err != nil {
		if err != nil {
			return nil, err
		}
		return s.abortCommit(st.err)
	}
	s.commit.cursors, s.commit.heldLast, s.commit.called = st.value != "", true, nil
	if e := s.mayPrepare(ctx, age); e != nil {
		return s.abortCommit(e)
	}
	s.out.setCalm(true)
	defer s.out.setCalm(false)
	gid := s.commit.gid
	s.resetStep(false)
	s.beforePrepare()
	s.injectText(allowStreaming, roleOurs)
	s.inject(injHold, roleAsk, gid.String())
	s.inject(injReadOnly, roleOurs) // cursors that outlive it run at COMMIT, when it is too late to write
	st, err = s.carry()
	if err != nil {
		s.reportPrepared(step{err: &mtm.Error{Code: mtm.CodeConnectionLost, Msg: "connection to PostgreSQL was lost", Err: err}})
		return nil, err
	}
	xid, parse := strconv.ParseUint(st.value, 10, 64)
	if st.err == nil && parse != nil {
		st.err = &mtm.Error{Code: "XX000", Msg: "PostgreSQL returned no transaction ID", Err: parse}
	}
	if st.err != nil {
		s.reportPrepared(step{err: st.err})
		return s.abortCommit(st.err)
	}
	s.mu.Lock()
	s.commit.held = heldTransaction{gid: gid, xid: xid}
	s.mu.Unlock()
	s.srv.count.prepared.Add(1)
	s.srv.conf.Commits.Held(gid, xid, s.order)
	return s.outcome(ctx), nil
}

// order takes an order for the transaction that is held open. It may be called by anybody.
func (s *session) order(o Order) {
	s.mu.Lock()
	s.commit.held.orders = append(s.commit.held.orders, o)
	s.cond.Broadcast()
	s.mu.Unlock()
}

// obey carries out orders until the transaction that is held open has ended, if there is one. It returns the error of its COMMIT, if that failed.
func (s *session) obey(ctx context.Context) *mtm.Error {
	s.mu.Lock()
	gid, xid := s.commit.held.gid, s.commit.held.xid
	s.mu.Unlock()
	if gid.IsZero() {
		return nil
	}
	defer func() {
		s.mu.Lock()
		s.commit.held = heldTransaction{}
		s.mu.Unlock()
	}()
	defer context.AfterFunc(ctx, func() {
		s.mu.Lock()
		s.cond.Broadcast()
		s.mu.Unlock()
	})()
	broken := func(sentCommit bool) {
		s.back.Close() // should PostgreSQL's process live, it lets go of its locks: the transaction may have to be prepared again
		s.srv.conf.Commits.Gone(gid, xid, !sentCommit)
	}
	for {
		err := s.wait(func() bool { return len(s.commit.held.orders) > 0 || ctx.Err() != nil })
		if err == nil && ctx.Err() != nil {
			return nil // the server stops; the next life asks PostgreSQL what became of it
		}
		if err != nil {
			broken(false)
			return nil
		}
		s.mu.Lock()
		o := s.commit.held.orders[0]
		s.commit.held.orders = s.commit.held.orders[1:]
		s.mu.Unlock()
		ok, failure, err := s.carryOut(o)
		switch {
		case err != nil:
			broken(o == OrderCommit)
			return nil
		case !ok:
			s.srv.conf.Commits.Gone(gid, xid, true)
			return failure
		}
		s.srv.conf.Commits.Obeyed(gid, o)
		if o != OrderConfirm {
			return nil
		}
	}
}

// carryOut does what is ordered; false: PostgreSQL has rolled the transaction back. failure is what it said to COMMIT.
func (s *session) carryOut(o Order) (ok bool, failure *mtm.Error, err error) {
	switch o {
	case OrderAbort:
		return true, nil, s.rollback()
	case OrderCommit:
		s.commit.fills.Store(s.commit.cursors)
		st, err := s.do(roleTag, injCommit)
		s.commit.fills.Store(false)
		if err != nil || st.err == nil && st.value == "COMMIT" {
			return true, nil, err
		}
		return false, st.err, s.rollback()
	}
	st, err := s.do(roleAsk, injPing)
	if err != nil || st.err == nil && s.status() == 'T' {
		return true, nil, err
	}
	return false, nil, s.rollback()
}

// afterFailedCommit is what the client is told of a transaction that was held open, whose COMMIT PostgreSQL answered with failure, and whose
// fate in the cluster is e.
func (s *session) afterFailedCommit(failure, e *mtm.Error) *mtm.Error {
	switch {
	case e == nil: // all nodes have its rows; what concerns the session alone is lost
		s.out.emit(wire.AppendError(nil, 'N', "WARNING", &mtm.Error{
			Code: "01000", Msg: "the transaction is committed, but its temporary objects, cursors and notifications are lost", Detail: failure.Msg,
		}))
	case e.Code == mtm.CodeConnectionLost: // aborted with its loss, since there was nothing for the others in it
		return failure
	}
	return e
}

// Holds is the transaction that the session of that PostgreSQL process holds open instead of a PREPARE, if it does.
func (s *Server) Holds(pid int32) (mtm.GID, bool) {
	s.mu.Lock()
	sess := s.sessions[pid]
	s.mu.Unlock()
	if sess == nil {
		return mtm.GID{}, false
	}
	sess.mu.Lock()
	defer sess.mu.Unlock()
	return sess.commit.held.gid, !sess.commit.held.gid.IsZero()
}
