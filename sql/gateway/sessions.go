package gateway

import (
	"context"
	"crypto/subtle"
	"maps"
	"slices"
	"sync"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/feature/rowlock"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/session"
)

// This file has what the rest of mtm asks of open sessions, and does to them. A session is named by its PostgreSQL process.

// find is nil if there is no such session.
func (s *Server) find(pid int32) *open {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sessions[pid]
}

func (s *Server) all() []*open {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.sessions))
}

// driverOf is nil if there is no such session of the replicated database.
func (s *Server) driverOf(pid int32) *driver {
	if o := s.find(pid); o != nil {
		return o.driver
	}
	return nil
}

func (s *Server) standing(pid int32) session.Standing {
	if d := s.driverOf(pid); d != nil {
		return d.standing()
	}
	return session.Standing{}
}

// OpenSession describes a session that this gateway serves.
type OpenSession struct {
	PID      int32 // of its PostgreSQL process
	Client   Client
	Subject  string // of the client's certificate; empty: it sent no valid one
	RuleLine int    // of the rule that admitted it; 0: there were no rules
}

// Sessions lists the open sessions, of all databases, in no order. Those that are relayed to the leader are listed there.
func (s *Server) Sessions() []OpenSession {
	list := []OpenSession{}
	for _, o := range s.all() {
		subject, line := o.login.Admission()
		list = append(list, OpenSession{PID: o.login.Key.PID, Client: exportClient(o.login.Client), Subject: subject, RuleLine: line})
	}
	return list
}

// Owns reports whether pid is the PostgreSQL process of a session of this gateway. Nobody else may end it: one that Doom
// refused may be about to prepare, and its client would get 08007 for a transaction whose outcome is known.
// A logical replication connection never prepares, and counts as a direct one.
func (s *Server) Owns(pid int32) bool {
	o := s.find(pid)
	return o != nil && !o.login.Logical
}

// Holds is the transaction that the session of that PostgreSQL process holds open instead of a PREPARE, if it does.
func (s *Server) Holds(pid int32) (mtm.GID, bool) {
	gid := s.standing(pid).Held
	return gid, !gid.IsZero()
}

// LastGID is the last transaction that was committed on all nodes by the session of that PostgreSQL process; none: zero.
func (s *Server) LastGID(pid int32) mtm.GID { return s.standing(pid).Last }

// Standing is what the gateway knows of a session's claim to win a conflict.
type Standing struct {
	Direct             bool    // it is no session of the gateway's, and nothing else is known
	TableLock          bool    // its transaction has run DDL, TRUNCATE or LOCK TABLE
	SessionLock        bool    // it holds a cluster-wide advisory lock of session level, as migration tools do, which cannot retry
	KeepsAdvisoryLocks bool    // Doom would not release its advisory locks
	Committing         bool    // it has a permit
	FirstTry           uint64  // the age of the client's first try, if this is a later one; else 0
	Commit             mtm.GID // the commit that is under way; zero: none

	Tentative bool      // its statement may hold row locks that the cluster has not granted; Doom only has it run again
	Retreated time.Time // when it last gave such locks up, or lost a transaction
	Aborted   bool      // Doom has hit its transaction, which may still hold its locks
}

// Standing describes the session of PostgreSQL process pid.
func (s *Server) Standing(pid int32) Standing {
	o := s.find(pid)
	if o == nil || o.driver == nil {
		return Standing{Direct: o == nil || o.login.Logical}
	}
	st := o.driver.standing()
	_, lasting := o.driver.features.advisory.Holds()
	return Standing{
		TableLock: st.TableLock, SessionLock: lasting, KeepsAdvisoryLocks: s.KeepsAdvisoryLocks(pid), Committing: st.HasPermit,
		FirstTry: st.FirstTry, Commit: st.Commit, Tentative: st.Tentative, Retreated: st.Retreated, Aborted: st.Aborted,
	}
}

// RowTitle says whether a statement has a right to the rows that it has locked on its node.
type RowTitle uint8

// The titles.
const (
	RowsUndecided = RowTitle(rowlock.Undecided) // that is being found out; ask again
	RowsEntitled  = RowTitle(rowlock.Entitled)
	RowsIntruding = RowTitle(rowlock.Intruding) // another session holds one of them in the cluster
)

// RowTitle is that of the session of PostgreSQL process pid, which was seen to block a remote transaction after that time. It does not wait.
func (s *Server) RowTitle(pid int32, blocked mtm.GID, after time.Time) RowTitle {
	if d := s.driverOf(pid); d != nil {
		return RowTitle(d.features.rows.Title(blocked, after))
	}
	return RowsEntitled
}

// KeepsAdvisoryLocks reports whether the session of that PostgreSQL process may hold an advisory lock that a remote transaction must not take
// from it: one that the cluster granted, or one of session level, which aborting its transaction would not release.
func (s *Server) KeepsAdvisoryLocks(pid int32) bool {
	d := s.driverOf(pid)
	if d == nil {
		return false
	}
	granted, _ := d.features.advisory.Holds()
	return granted || d.view().SessionLocks
}

// ClaimRows has all sessions take the keys of the rows that they have locked while Config.SoleLocker said that the node was alone.
func (s *Server) ClaimRows(ctx context.Context) {
	var claims sync.WaitGroup
	defer claims.Wait()
	for _, o := range s.all() {
		if o.driver != nil {
			claims.Go(func() { o.driver.features.rows.Claim(ctx) })
		}
	}
}

// MaxPrecedence is for how long a Precedence may last.
const MaxPrecedence = rowlock.MaxPrecedence

// Waiting describes the session of process pid, if it waits outside of PostgreSQL. That shows a statement of the gateway's then, and text is
// the client's. behind is nil unless it lets a statement of another node go first.
func (s *Server) Waiting(pid int32) (text string, behind *Precedence) {
	d := s.driverOf(pid)
	if d == nil {
		return "", nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.session.Waiting(), d.features.rows.Behind()
}

// RetryWaits lists the sessions, by PostgreSQL process, that wait for a winner before their statement is repeated.
func (s *Server) RetryWaits() map[int32]mtm.Winner { return s.winners.List() }

// EndRetryWait fails the statement of session pid with cause, and reports true, if it is one of RetryWaits.
func (s *Server) EndRetryWait(pid int32, cause *mtm.Error) bool { return s.winners.End(pid, cause) }

// Rival is an applying remote transaction that needs a lock that a session holds. It is prepared where it comes from.
type Rival struct {
	GID    mtm.GID
	Cause  *mtm.Error   // what the client is told, a 40001
	Age    uint64       // in microseconds since 1970
	Cancel func() error // has PostgreSQL cancel the session's statement before it returns; nil: Config.Cancel does
}

// Doom aborts the transaction of the session whose PostgreSQL process is pid, for rival. A client that has lost more than once lately, or
// has waited in vain for its turn, and first tried before rival did, is spared for a moment, to reach its commit, where age decides.
// false: there is no such session, or it is in no transaction. true: it will end, or be prepared, or is so by now; the caller must look again.
func (s *Server) Doom(pid int32, rival Rival) (ends bool) {
	if d := s.driverOf(pid); d != nil {
		d.cancelling(rival.Cancel, func(m *session.Session) {
			ends = m.Abort(session.Winner{GID: rival.GID, Cause: rival.Cause, Age: rival.Age})
		})
	}
	return ends
}

// cancelling is input for one that may ask for a cancel request. If send is not nil, the caller tries that, and waits for it.
func (d *driver) cancelling(send func() error, give func(*session.Session)) {
	d.input(bystander, func(s *session.Session) {
		if give(s); send == nil || !s.TakeCancel() {
			return
		}
		var err error
		if d.unlocked(func() { err = send() }); err == nil {
			s.CancelSent()
		} else {
			d.signal(session.Signals{Cancels: 1})
		}
	})
}

// EndAll ends the transactions of all sessions, and what they run, for cause. In databases that are not replicated, of which the gateway
// knows nothing, it cancels what runs.
func (s *Server) EndAll(cause *mtm.Error) {
	for _, o := range s.all() {
		if o.driver == nil {
			s.background(func() { s.cancelBackend(o.login.Key) })
		} else {
			s.Doom(o.login.Key.PID, Rival{Cause: cause})
		}
	}
}

// errStuck is for the client of a transaction that EndStuck ends.
var errStuck = mtm.Conflict("The transaction delayed a change of cluster membership: its deferred triggers were slow or waited for a lock.")

// EndStuck ends the transactions whose PREPARE TRANSACTION takes long. One that PostgreSQL has not begun yet may survive it.
func (s *Server) EndStuck() {
	for _, o := range s.all() {
		if o.driver != nil {
			o.driver.input(bystander, func(m *session.Session) { m.AbortIfStuck(errStuck) })
		}
	}
}

var errLocksLost = &mtm.Error{
	Code: mtm.CodeCannotConnect, Msg: "terminating connection because its cluster-wide locks were lost",
	Detail: "The other nodes went on without this one, and may have granted the locks to other sessions.",
	Hint:   "Reconnect, and take the locks again.",
}

// LocksLost ends the session whose PostgreSQL process is pid, because its cluster-wide locks are gone. On return it can get no further
// permit. A commit that is under way learns its outcome first. It does not block.
func (s *Server) LocksLost(pid int32) {
	if d := s.driverOf(pid); d != nil {
		d.input(bystander, func(m *session.Session) { m.Evict(errLocksLost, false) })
	}
}

// cancel handles a client's cancel request, and returns when PostgreSQL has it. One that matches no session goes on to the other nodes.
func (s *Server) cancel(key login.Key, forwarded bool) {
	o := s.find(key.PID)
	if o == nil || subtle.ConstantTimeCompare(o.login.Key.Secret, key.Secret) != 1 {
		if !forwarded && s.conf.Router != nil {
			s.conf.Router.Cancel(key.CancelRequest())
		}
		return
	}
	if s.count.cancelled.Add(1); o.driver == nil {
		s.cancelBackend(key)
		return
	}
	o.driver.cancelling(func() error { s.cancelBackend(key); return nil }, (*session.Session).Cancel)
}

// cancelBackend has PostgreSQL cancel what a session runs, and waits until it has done so.
func (s *Server) cancelBackend(key login.Key) {
	if s.conf.Cancel == nil || s.conf.Cancel(key.PID) != nil {
		s.gate.SendCancel(key)
	}
}

// oldestMark precedes the snapshots of all open transactions.
func (s *Server) oldestMark() uint64 {
	oldest := s.conf.Certifier.Mark()
	for _, o := range s.all() {
		if o.driver != nil && o.driver.view().InBlock {
			oldest = min(oldest, o.driver.features.serial.Since())
		}
	}
	return oldest
}
