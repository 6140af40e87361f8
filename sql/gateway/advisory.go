package gateway

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/wire"
)

// Cluster-wide advisory locks. A client's calls are redirected to functions of schema mtm (package schema, advisory.sql), which ask the
// gateway for the cluster's lock and then take the local one. The gateway does not count locks or follow savepoints: whenever a lock may
// have ended, it reads what the backend still holds, and releases the rest. So it releases no cluster lock while the local one is held.

// advisoryNotice is the SQLSTATE of the messages of those functions.
const advisoryNotice = "MTM02"

const (
	repostAfter  = time.Second // the first pause before an answer is posted again
	releaseRetry = time.Second // the pause after the backend's locks could not be read
)

// lockLevels says for how long a lock was requested.
type lockLevels uint8

const (
	levelSession lockLevels = 1 << iota
	levelTransaction
)

// advisoryLocks is the cluster-wide advisory locks of one session.
type advisoryLocks struct {
	used    atomic.Bool // the session has asked for one, or may have taken one out of sight; until then the fields under mu are not looked at
	holding atomic.Bool // held is not empty
	lasting atomic.Bool // one of held is of session level

	// mu is held during queries on Server.signals. It is taken before session.mu, and never with output.mu.
	mu      sync.Mutex
	held    map[mtm.AdvisoryLock]lockLevels
	request *lockRequest // that the backend waits for, or is about to take locally
	unlocks bool         // any lock may have ended since the backend's locks were read
	undone  bool         // transaction-level locks may have
	closed  bool         // the session has ended

	hiddenUnlock atomic.Bool // the unit that runs may unlock without telling
	recheck      bool        // belongs to PostgreSQL's goroutine: recheckSessionLocks is due
	twoPhase     bool        // belongs to the client's goroutine: see forUserTwoPhase
}

// lockRequest is an "acquire" message, and the goroutine that serves it.
type lockRequest struct {
	ticket int64
	lock   mtm.AdvisoryLock
	level  lockLevels
	try    bool

	cancel context.CancelFunc
	done   chan struct{} // closed when the goroutine has ended; the fields below may be read then
	answer int64         // the key that Server.signals holds for it
	posts  int           // how many times it has taken that lock
}

// parseLockRequest reads an "acquire" message. Any client can raise one, and gains nothing that the functions would not give it.
func parseLockRequest(text string) (*lockRequest, bool) {
	f := strings.Fields(text)
	if len(f) != 7 || f[0] != "acquire" {
		return nil, false
	}
	r := &lockRequest{level: levelSession, try: f[6] == "t"}
	ticket, err := strconv.ParseInt(f[1], 10, 64)
	key1, err1 := strconv.ParseInt(f[2], 10, 64)
	r.ticket, r.lock.AdvisoryKey = ticket, mtm.AdvisoryKey{ClassID: uint32(key1 >> 32), ObjID: uint32(key1), ObjSubID: 1}
	var err2 error
	if f[3] != "-" {
		var key2 int64
		key2, err2 = strconv.ParseInt(f[3], 10, 32)
		r.lock.AdvisoryKey = mtm.AdvisoryKey{ClassID: uint32(key1), ObjID: uint32(key2), ObjSubID: 2}
	}
	r.lock.Mode = mtm.LockExclusive
	if f[4] == "t" {
		r.lock.Mode = mtm.LockShare
	}
	if f[5] == "t" {
		r.level = levelTransaction
	}
	return r, errors.Join(err, err1, err2) == nil
}

// advisoryMessage handles a notice, without its type and length, if it comes from the lock functions. For PostgreSQL's goroutine.
func (s *session) advisoryMessage(notice []byte) bool {
	if wire.Field(notice, 'C') != advisoryNotice {
		return false
	}
	text := wire.Field(notice, 'M')
	if text == "waiting" {
		return true
	}
	r, acquire := parseLockRequest(text)
	if !acquire && text != "taken" && text != "changed" {
		return false
	}
	s.endRequest(text == "taken")
	if text == "changed" {
		s.advisory.note(true, false)
	}
	s.releaseEnded(0)
	if acquire {
		s.beginRequest(r)
	}
	return true
}

// note records that any lock (unlocks), or a transaction-level one (undone), may have ended.
func (a *advisoryLocks) note(unlocks, undone bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.unlocks, a.undone = a.unlocks || unlocks, a.undone || undone
}

// beginRequest serves r in a goroutine, for which endRequest waits.
func (s *session) beginRequest(r *lockRequest) {
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel, r.done = cancel, make(chan struct{})
	a := &s.advisory
	a.used.Store(true)
	a.mu.Lock()
	a.request = r
	a.mu.Unlock()
	go func() {
		defer close(r.done)
		granted, e := s.acquireAdvisory(ctx, r)
		if r.answer = r.ticket; !granted {
			r.answer++
		}
		for e == nil && ctx.Err() == nil { // again if it is not read: the connection that holds it may have broken
			if e = s.srv.postAnswer(r.answer); e == nil {
				r.posts++
				select {
				case <-ctx.Done():
				case <-time.After(time.Duration(r.posts) * repostAfter):
				}
			}
		}
		if e != nil && ctx.Err() == nil {
			s.failStatement(e)
		}
	}()
}

// acquireAdvisory takes the cluster's lock, unless the session has it.
func (s *session) acquireAdvisory(ctx context.Context, r *lockRequest) (bool, *mtm.Error) {
	if s.srv.conf.Locks == nil || !s.srv.clusterLocks() { // the statement was prepared before the setting was turned off
		return true, nil
	}
	a := &s.advisory
	a.mu.Lock()
	_, have := a.held[r.lock]
	a.mu.Unlock()
	if !have {
		if granted, e := s.srv.conf.Locks.Acquire(ctx, s.pid, mtm.LockKey{Advisory: r.lock.AdvisoryKey}, r.lock.Mode, r.try); e != nil || !granted {
			return false, e
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.held == nil {
		a.held = map[mtm.AdvisoryLock]lockLevels{}
	}
	a.held[r.lock] |= r.level
	a.holding.Store(true)
	if r.level == levelSession {
		a.lasting.Store(true)
	}
	return true, nil
}

// failStatement makes the statement that runs fail with e.
func (s *session) failStatement(e *mtm.Error) {
	s.mu.Lock()
	s.conflict.cause = e
	s.cancel.inFlight++
	s.mu.Unlock()
	s.cancelBackend()
}

// endRequest withdraws the open request, if any, and its answer. taken: if it was granted, the backend holds the local lock.
// For PostgreSQL's goroutine, or after its end.
func (s *session) endRequest(taken bool) {
	a := &s.advisory
	a.mu.Lock()
	r := a.request
	a.mu.Unlock()
	if r == nil {
		return
	}
	r.cancel()
	<-r.done
	for range r.posts {
		s.srv.withdrawAnswer(r.answer)
	}
	a.mu.Lock()
	a.request, a.unlocks = nil, a.unlocks || !taken
	a.mu.Unlock()
}

// advisoryAnswer looks at a CommandComplete or ReadyForQuery before the client gets it. For PostgreSQL's goroutine.
func (s *session) advisoryAnswer(typ byte, msg []byte) {
	a := &s.advisory
	if typ != 'C' && typ != 'Z' || !a.used.Load() {
		return
	}
	if typ == 'Z' {
		s.endRequest(false)
		last, unlocks := s.answersLast(), a.hiddenUnlock.Load()
		if last { // else the statement may come behind this ReadyForQuery
			a.hiddenUnlock.Store(false)
		}
		a.note(unlocks, msg[5] != 'T')
		s.releaseEnded(msg[5])
		if a.recheck = a.recheck || unlocks; a.recheck && last && msg[5] == 'I' {
			a.recheck = false
			s.recheckSessionLocks()
		}
		return
	}
	switch tag, _, _ := wire.Cut(msg[5:]); string(tag) {
	case "DISCARD ALL":
		a.recheck = true
		a.note(true, false)
	case "COMMIT", "ROLLBACK", "PREPARE TRANSACTION":
		a.note(false, true)
	default:
		return
	}
	if s.br.Buffered() == 0 { // in a pipeline no ReadyForQuery need follow
		s.releaseEnded(0)
	}
}

// answersLast reports whether the next ReadyForQuery is the last answer that is owed.
func (s *session) answersLast() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	owed := s.queue.pending()
	return s.queue.syncs == 1 && strings.IndexByte("QSF", owed[len(owed)-1].op) >= 0
}

// recheckSessionLocks lets the commits of an idle backend that holds no advisory lock go without a look at its locks again.
func (s *session) recheckSessionLocks() {
	s.mu.Lock()
	may := s.tx.sessionLocks
	s.mu.Unlock()
	if !may || s.srv.signals == nil || s.advisory.holding.Load() {
		return
	}
	if locks, err := s.srv.backendLocks(s.pid); err == nil && len(locks) == 0 {
		s.mu.Lock()
		s.tx.sessionLocks = false
		s.mu.Unlock()
	}
}

// releaseEnded releases the cluster locks that the backend no longer holds. status is that of the transaction if the backend is known to
// be idle, else 0. During a commit it does nothing: the locks last until the outcome.
func (s *session) releaseEnded(status byte) {
	a := &s.advisory
	if !a.used.Load() {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed || !a.unlocks && !a.undone || s.committing() {
		return
	}
	var local []mtm.AdvisoryLock
	read := a.mustRead(status)
	if read {
		var err error
		if local, err = s.srv.backendLocks(s.pid); err != nil {
			s.srv.conf.Log.Warn("could not read a session's advisory locks; their release is delayed", keyError, err)
			time.AfterFunc(releaseRetry, func() { s.releaseEnded(0) })
			return
		}
		if s.committing() { // PREPARE TRANSACTION may have taken the locks from the backend meanwhile
			return
		}
	}
	ended := a.removeEnded(local, read, status)
	after := s.releaseAfter()
	for _, lock := range ended {
		s.srv.conf.Locks.Release(s.pid, mtm.LockKey{Advisory: lock.AdvisoryKey}, lock.Mode, after)
	}
}

// mustRead reports whether only the backend can tell which locks have ended; mu is held.
func (a *advisoryLocks) mustRead(status byte) bool {
	for _, levels := range a.held {
		if a.unlocks && (levels&levelSession != 0 || status != 'I') || levels&levelTransaction != 0 && (levels&levelSession != 0 || status != 'I') {
			return true
		}
	}
	return false
}

// removeEnded takes the locks that have ended out of held; mu is held. local is what the backend holds, if read.
func (a *advisoryLocks) removeEnded(local []mtm.AdvisoryLock, read bool, status byte) (ended []mtm.AdvisoryLock) {
	stays := make(map[mtm.AdvisoryLock]bool, len(local)+1)
	for _, lock := range local {
		stays[lock] = true
	}
	if a.request != nil {
		stays[a.request.lock] = true
	}
	for lock, levels := range a.held {
		switch {
		case !stays[lock] && (read || levels == levelTransaction):
			delete(a.held, lock)
			ended = append(ended, lock)
		case status == 'I':
			a.held[lock] = levelSession
		}
	}
	a.unlocks, a.undone = false, false
	a.noteHeld()
	return ended
}

// noteHeld publishes a change of held; mu is held.
func (a *advisoryLocks) noteHeld() {
	lasting := false
	for _, levels := range a.held {
		if lasting = levels&levelSession != 0; lasting {
			break
		}
	}
	a.holding.Store(len(a.held) > 0)
	a.lasting.Store(lasting)
}

// KeepsAdvisoryLocks reports whether the session of that PostgreSQL process may hold an advisory lock that a remote transaction must not take
// from it: one that the cluster granted, or one of session level, which aborting its transaction would not release.
func (s *Server) KeepsAdvisoryLocks(pid int32) bool {
	s.mu.Lock()
	sess := s.sessions[pid]
	s.mu.Unlock()
	if sess == nil {
		return false
	}
	sess.mu.Lock()
	defer sess.mu.Unlock()
	return sess.advisory.holding.Load() || sess.tx.sessionLocks
}
