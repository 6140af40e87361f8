package gateway

import (
	"crypto/subtle"
	"maps"
	"slices"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/session"
)

// This file has the methods by which the rest of mtm inspects and ends open sessions. A session is identified by its PostgreSQL process ID.

// find returns the open session whose PostgreSQL process is pid, or nil if there is none.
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

// driverOf returns the driver of the session whose PostgreSQL process is pid. It returns nil unless that is an ordinary session of a replicated
// database.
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
	PID      int32 // the session's PostgreSQL process
	Client   api.Client
	Subject  string // the subject of the client's certificate; empty if it sent no valid one
	RuleLine int    // the line of the hba rule that admitted the client; 0 if there were no rules
}

// Sessions lists the open sessions of all databases, in no order. A session that is relayed to the leader is listed by the leader instead.
func (s *Server) Sessions() []OpenSession {
	list := []OpenSession{}
	for _, o := range s.all() {
		subject, line := o.login.Admission()
		list = append(list, OpenSession{PID: o.login.Key.PID, Client: o.login.Client, Subject: subject, RuleLine: line})
	}
	return list
}

// Owns reports whether pid is the PostgreSQL process of a session of this gateway. Nobody else may terminate such a process: a session that the
// gateway itself has not aborted (see Doom) may be about to prepare, and its client would get 08007 (outcome unknown) for a transaction whose outcome
// is known. A logical replication connection never prepares, so Owns returns false for it, as for a direct connection.
func (s *Server) Owns(pid int32) bool {
	o := s.find(pid)
	return o != nil && !o.login.Logical
}

// Holds returns the GID of the transaction that the session of process pid keeps open during its commit, because PostgreSQL cannot prepare it.
// The second result is false if there is no such transaction.
func (s *Server) Holds(pid int32) (mtm.GID, bool) {
	gid := s.standing(pid).Held
	return gid, !gid.IsZero()
}

// LastGID returns the last transaction that the session of PostgreSQL process pid committed on all nodes, or zero if there is none.
func (s *Server) LastGID(pid int32) mtm.GID { return s.standing(pid).Last }

// Standing holds the facts about a local session that decide whether it wins a conflict with a remote transaction.
type Standing struct {
	// Direct is set if the process belongs to a connection that bypasses the gateway, which then knows nothing of it. No other field is set.
	Direct bool
	// TableLock is set if the transaction has run DDL, TRUNCATE or LOCK TABLE. It is hard to retry, and so is favored in lock conflicts.
	TableLock bool
	// SessionLock is set if the session holds a cluster-wide session-level advisory lock. Migration tools take such locks, and cannot retry an
	// aborted transaction, so the session is favored in conflicts.
	SessionLock bool
	// KeepsAdvisoryLocks is set if the session may hold an advisory lock that is cluster-wide, or that an abort would not release. A remote
	// transaction that waits for one of its advisory locks then loses.
	KeepsAdvisoryLocks bool
	// Committing is set from the permission to commit until the session waits for the outcome. If it waits for a lock meanwhile, it loses conflicts,
	// because it would hold up any change of membership.
	Committing bool
	FirstTry   uint64  // if the client is retrying after a conflict, the timestamp of its first attempt (older wins); otherwise 0
	Commit     mtm.GID // the global ID of the transaction that the session is committing, or zero

	// Tentative is set while a statement such as SELECT FOR UPDATE may have rows locked in PostgreSQL without their cluster-wide locks. Aborting the
	// session (Doom) then only undoes the statement and runs it again.
	Tentative bool
	// Retreated is when the session last undid a statement to release its row locks, or lost a conflict with another node's transaction. A remote
	// transaction that was seen waiting for this session's locks before that time may no longer be blocked.
	Retreated time.Time
	// Ungranted is the last time at which the session may have held an advisory lock that it was about to be granted or to give up. A remote
	// transaction that was seen waiting for one of its advisory locks until then should keep waiting.
	Ungranted time.Time
	// Aborted is set once the gateway has begun to abort the transaction, which may still hold its locks.
	Aborted bool
}

// Standing returns the facts that decide whether the session of PostgreSQL process pid wins a lock conflict with a remote transaction.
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
		Ungranted: o.driver.features.advisory.Ungranted(),
	}
}

// RowTitle reports whether the running statement of PostgreSQL process pid may win a lock conflict against the remote transaction blocked. It may not
// if it has locked a row that another session holds cluster-wide. RowTitle does not wait: it returns RowsUndecided while that is checked, and also if
// an execution of the statement has ended since after, the time when the conflict was looked up.
func (s *Server) RowTitle(pid int32, blocked mtm.GID, after time.Time) api.RowTitle {
	if d := s.driverOf(pid); d != nil {
		return d.features.rows.Title(blocked, after)
	}
	return api.RowsEntitled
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

// Waiting returns the text of the client's statement if the session of process pid is waiting in the gateway. PostgreSQL shows one of the gateway's
// own statements meanwhile. If the session waits for another node's SELECT FOR UPDATE, which has priority after repeatedly losing its rows, behind
// describes that statement.
func (s *Server) Waiting(pid int32) (text string, behind *api.Precedence) {
	d := s.driverOf(pid)
	if d == nil {
		return "", nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.session.Waiting(), d.features.rows.Behind()
}

// RetryWaits lists the sessions, by PostgreSQL process, that wait for the transaction that they lost against before their statement is retried.
func (s *Server) RetryWaits() map[int32]mtm.Winner { return s.winners.List() }

// EndRetryWait fails the statement of session pid with cause, if the session has lost a conflict and is waiting for the winning transaction to end
// before it retries. It reports whether the session was waiting.
func (s *Server) EndRetryWait(pid int32, cause *mtm.Error) bool { return s.winners.End(pid, cause) }

// Rival is a remote transaction that is being applied on this node, and needs a lock that a local session holds. It is already prepared on its
// origin.
type Rival struct {
	GID    mtm.GID
	Cause  *mtm.Error   // the error for the local session's client, with SQLSTATE 40001
	Age    uint64       // the timestamp that ranks the transaction in conflicts, in microseconds since 1970
	Cancel func() error // makes PostgreSQL cancel the session's statement before it returns; if nil, Config.Cancel is used
}

// Doom aborts the transaction of the session whose PostgreSQL process is pid, because it holds a lock that the remote transaction rival needs. One
// kind of client is spared for a moment, so that it can reach its commit, where the older transaction wins: a client whose first attempt is older
// than rival's, and that has recently lost more than one conflict or has waited in vain for other nodes to stop changing its rows. Doom returns false
// if there is no such session, or the session is in no transaction. Otherwise the transaction will end or be prepared, or already has, and the caller
// must check again whether the lock is free.
func (s *Server) Doom(pid int32, rival Rival) (ends bool) {
	if d := s.driverOf(pid); d != nil {
		d.cancelling(rival.Cancel, func(m *session.Session) {
			ends = m.Abort(session.Winner{GID: rival.GID, Cause: rival.Cause, Age: rival.Age})
		})
	}
	return ends
}

// cancelling calls give, which passes an abort or a client's cancel request to the session's state machine. If the running statement must then be
// cancelled in PostgreSQL, cancelling calls send, so that this is done when it returns. If send is nil or fails, a background goroutine cancels it.
func (d *driver) cancelling(send func() error, give func(*session.Session)) {
	d.input(bystander, func(s *session.Session) {
		if give(s); send == nil || !s.TakeCancel() {
			return
		}
		var err error
		if d.unlocked(func() { err = send() }); d.wrecked {
			return
		} else if err == nil {
			s.CancelSent()
		} else {
			d.signal(session.Signals{Cancels: 1})
		}
	})
}

// EndAll aborts the transactions and running statements of all sessions with the error cause. In unreplicated databases, whose transactions the
// gateway does not track, it only cancels the running statements.
func (s *Server) EndAll(cause *mtm.Error) {
	for _, o := range s.all() {
		if o.driver == nil {
			s.background(func() { s.cancelBackend(o.login.Key) })
		} else {
			s.Doom(o.login.Key.PID, Rival{Cause: cause})
		}
	}
}

// errStuck is the error for a client whose transaction is aborted because its PREPARE TRANSACTION took long and delayed a membership change.
var errStuck = mtm.Conflict("The transaction delayed a change of cluster membership: its deferred triggers were slow or waited for a lock.")

// EndStuck aborts the transactions whose PREPARE TRANSACTION has taken over 300 ms (more on a slow cluster), because they delay a change of
// membership. If PostgreSQL has not begun the PREPARE yet, the cancel request may miss it, and the transaction may still commit.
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

// LocksLost ends the session whose PostgreSQL process is pid, because its cluster-wide locks are gone. After LocksLost returns, the session can
// start no further commit. A commit that is under way learns its outcome first. LocksLost does not block.
func (s *Server) LocksLost(pid int32) {
	if d := s.driverOf(pid); d != nil {
		d.input(bystander, func(m *session.Session) { m.Evict(errLocksLost, false) })
	}
}

// cancel handles a client's cancel request, and returns when PostgreSQL has received it. A request that matches no session here is passed on to
// the other nodes, unless it came from one.
func (s *Server) cancel(key login.Key, forwarded bool) {
	o := s.find(key.PID)
	if o == nil || subtle.ConstantTimeCompare(o.login.Key.Secret, key.Secret) != 1 {
		if !forwarded {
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
	if s.conf.Cancel(key.PID) != nil {
		s.gate.SendCancel(key)
	}
}

// oldestMark returns a logical time (Certifier.Mark) that precedes the snapshots of all open transactions. A SERIALIZABLE transaction that imports a
// snapshot is checked for conflicts with all commits since then.
func (s *Server) oldestMark() uint64 {
	oldest := s.conf.Certifier.Mark()
	for _, o := range s.all() {
		if o.driver != nil && o.driver.view().InBlock {
			oldest = min(oldest, o.driver.features.serial.Since())
		}
	}
	return oldest
}
