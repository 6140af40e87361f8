// Package advisory makes advisory locks hold across nodes.
//
// A client's calls are redirected to functions of schema mtm (package schema, advisory.sql), which ask the gateway for the cluster-wide lock and
// then take the local one. The gateway does not count locks or follow savepoints. Whenever a lock may have ended, the gateway reads which locks
// the backend still holds, and releases the others. Therefore it never releases a cluster-wide lock while the local one is held.
//
// A call inside a function, view, trigger or DO cannot be redirected. A statement that may reach one runs as a plan.Trial (trial.go).
package advisory

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
)

// Owner is the session that holds the locks.
type Owner interface {
	// Committing reports whether the session is committing, in which case its locks must not be released yet. after is that transaction, or else the
	// last that may have committed. All members must finish it before another session gets one of this session's locks.
	Committing() (committing bool, after mtm.GID)
	// AnswersLast reports whether the next ReadyForQuery is the last answer that is outstanding from PostgreSQL.
	AnswersLast() bool
	// Fail makes the session's running statement fail with the given error.
	Fail(*mtm.Error)
	// Preempt cancels the current run of a plan.Trial. The statement fails with the given error if it cannot be repeated.
	Preempt(*mtm.Error)
	// SessionLocks reports whether the backend may hold a session-level advisory lock. NoSessionLocks records that it holds none.
	SessionLocks() bool
	NoSessionLocks()
}

// advisoryNotice is the SQLSTATE of the notices that the advisory lock functions of schema mtm send to the gateway.
const advisoryNotice = "MTM02"

const (
	// repostAfter is how long a backend has to notice the answer to its lock request, before the gateway signals the answer a second time.
	repostAfter = time.Second
	// releaseRetry is the pause before the gateway tries again to release cluster-wide locks, if it could not read which ones the
	// backend still holds.
	releaseRetry = time.Second
)

// lockLevels is a bit set that says whether a lock was requested at session level, at transaction level, or both.
type lockLevels uint8

const (
	levelSession lockLevels = 1 << iota
	levelTransaction
)

// Feature manages the cluster-wide advisory locks of the session whose PostgreSQL process is PID.
type Feature struct {
	plan.Passive
	PID     int32
	Owner   Owner
	Locks   api.Locks
	Others  api.AdvisoryLister
	Enabled func() bool // reports whether advisory locks currently hold across nodes
	// Redirects reports whether advisory locks were cluster-wide when the statement that is being parsed arrived, so that its calls of lock functions
	// are redirected to those of schema mtm. It does not block.
	Redirects func() bool
	Signals   Signals
	Occupier  *Occupier

	trial  atomic.Pointer[trial] // the latest trial that has begun to run
	asking atomic.Bool           // request is not nil
	// unchecked is set if the backend may hold a session-level lock that no trial has seen, until the session is idle and Feature.settle has run.
	unchecked atomic.Bool

	// hidden is set once the session may have taken an advisory lock that the gateway did not see, as inside a function. Its commits then read
	// pg_locks to find the locks to send to the other nodes.
	hidden atomic.Bool
	// unredirected is set once the client has sent a call such as pg_advisory_lock() that the gateway did not rewrite to mtm's cluster-wide version.
	// The statement may have been prepared, so from then on the gateway relies on pg_locks, and not on its own list of the session's locks.
	unredirected atomic.Bool
	// used is set once the session has requested an advisory lock, or may have taken one without asking the gateway. Until then the session skips all
	// tracking of advisory locks, and does not read the fields under mu.
	used atomic.Bool
	// holding is set while the session holds any cluster-wide advisory lock. It can be read without a mutex.
	holding atomic.Bool
	// lasting is set while the session holds a cluster-wide session-level advisory lock, as migration tools do. It is then favored in conflicts.
	lasting atomic.Bool
	// hiddenUnlock is set while the client's running request may release an advisory lock by PostgreSQL's own functions. Unlike mtm's versions, those
	// send the gateway no notice, so it must check afterwards which locks remain.
	hiddenUnlock atomic.Bool
	// recheck is set after the session may have released advisory locks. When it is next idle, the gateway checks whether any session-level lock
	// remains. Only the goroutine that reads PostgreSQL's messages uses the field.
	recheck bool

	// mu guards the state of the session's advisory locks, and stays locked during queries of PostgreSQL and calls into the session. heldMu lets code
	// that must not wait for those read held, the cluster-wide locks that the session has. A change of held needs both mutexes.
	mu, heldMu sync.Mutex
	held       map[mtm.AdvisoryLock]lockLevels
	request    *lockRequest // the request that the backend waits for, or whose lock it is about to take locally
	// unlocks is set if the backend may have released an advisory lock of either level since the gateway last checked which locks it holds.
	unlocks bool
	// undone is set if a commit or a rollback may have released transaction-level advisory locks in PostgreSQL, whose cluster-wide counterparts the
	// gateway has yet to release.
	undone bool
	closed bool // the session has ended
}

// Holds reports whether the session holds any cluster-wide advisory lock (some), and whether one of them is at session level (lasting).
func (a *Feature) Holds() (some, lasting bool) { return a.holding.Load(), a.lasting.Load() }

// lockRequest is a backend's request for a lock, parsed from its "acquire" notice, and the state of the goroutine that serves the request.
type lockRequest struct {
	ticket int64
	lock   mtm.AdvisoryLock
	level  lockLevels
	try    bool

	turn   *turn
	cancel context.CancelFunc
	// done is closed when the goroutine that requests the cluster-wide lock has ended. The fields that it writes, answer, posts and wakes, may be read only
	// then.
	done chan struct{}
	// answer tells the backend whether it got the cluster-wide lock that it asked for. The gateway takes a second advisory lock with this key, which
	// the backend polls for. The key is ticket, a number that the backend chose, for "granted", and ticket+1 for "busy".
	answer int64
	// posts counts how often the gateway has signalled the result to the backend, by taking an advisory lock whose key means "granted" or "busy". It
	// repeats the signal in case a broken connection has dropped that lock, and must unlock as many times.
	posts int
	wakes bool // the gateway holds the lock that announces a wake-up (Feature.wake)
}

// parseLockRequest parses the "acquire" notice by which a lock function of schema mtm asks the gateway for a cluster-wide advisory lock. Any client
// can forge such a notice, but gains nothing that calling the lock functions would not give it.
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

// Notice handles the body of a NoticeResponse if it comes from the advisory lock functions of schema mtm, and reports whether it did.
func (a *Feature) Notice(notice []byte) bool {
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
	a.endRequest(text == "taken")
	if text == "changed" {
		a.note(true, false)
	}
	a.releaseEnded(0)
	if acquire {
		a.beginRequest(r)
	}
	return true
}

// note records that the backend may have released advisory locks, so that the gateway must check which cluster-wide locks to release. unlocks reports
// a possible explicit unlock, as by pg_advisory_unlock() or DISCARD ALL. undone reports a commit or rollback, which ends transaction-level locks.
func (a *Feature) note(unlocks, undone bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.unlocks, a.undone = a.unlocks || unlocks, a.undone || undone
}

// beginRequest starts a goroutine that acquires the cluster-wide advisory lock that a backend asks for in r, and signals the result to the backend.
// endRequest stops that goroutine, and waits for it.
func (a *Feature) beginRequest(r *lockRequest) {
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel, r.done = cancel, make(chan struct{})
	r.turn = a.Occupier.expect(a.PID, r.lock)
	a.used.Store(true)
	a.asking.Store(true)
	a.mu.Lock()
	a.request = r
	a.mu.Unlock()
	go func() {
		defer close(r.done)
		granted, e := a.acquire(ctx, r)
		if r.answer = r.ticket; granted {
			a.Occupier.grant(r.turn)
			a.Occupier.awaitFree(ctx, r.lock)
		} else {
			r.answer++
		}
		// The backend learns whether its cluster-wide lock was granted by polling for another advisory lock, r.answer, which the gateway holds on its
		// own connection. That connection may break, so the gateway takes r.answer again at intervals until the backend has seen it.
		for e == nil && ctx.Err() == nil {
			if e = a.Signals.postAnswer(r.answer); e == nil {
				r.posts++
				select {
				case <-ctx.Done():
				case <-time.After(time.Duration(r.posts) * repostAfter):
					if time.Duration(r.posts)*repostAfter >= overdue {
						a.wake(r)
					}
				}
			}
		}
		if e != nil && ctx.Err() == nil {
			a.Owner.Fail(e)
		}
	}()
}

// acquire takes the cluster-wide lock that r asks for, unless the session already holds it, and reports whether the lock is granted.
func (a *Feature) acquire(ctx context.Context, r *lockRequest) (bool, *mtm.Error) {
	if !a.Enabled() {
		// Cluster-wide locks are off, but a statement that was prepared earlier still calls mtm's lock functions. Its request is granted at once, and
		// the backend takes the lock on this node only.
		a.hidden.Store(true)
		return true, nil
	}
	a.mu.Lock()
	_, have := a.held[r.lock]
	a.mu.Unlock()
	if !have {
		if granted, e := a.Locks.Acquire(ctx, a.PID, mtm.LockKey{Advisory: r.lock.AdvisoryKey}, r.lock.Mode, r.try); e != nil || !granted {
			return false, e
		}
	}
	a.add(r.level, r.lock)
	return true, nil
}

// add records that the cluster has granted locks, which the backend holds at some of the given levels.
func (a *Feature) add(levels lockLevels, locks ...mtm.AdvisoryLock) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.heldMu.Lock()
	defer a.heldMu.Unlock()
	if a.held == nil {
		a.held = map[mtm.AdvisoryLock]lockLevels{}
	}
	for _, lock := range locks {
		a.held[lock] |= levels
		a.holding.Store(true)
		if levels&levelSession != 0 {
			a.lasting.Store(true)
		}
	}
}

// endRequest stops serving the backend's pending request for a cluster-wide advisory lock, if any, and releases the lock that the gateway held to
// signal "granted" or "busy". taken means that the backend has acted on that signal. Otherwise it may never have taken the requested lock in
// PostgreSQL, and the gateway must check whether to release the cluster-wide one.
func (a *Feature) endRequest(taken bool) {
	a.mu.Lock()
	r := a.request
	a.mu.Unlock()
	if r == nil {
		return
	}
	r.cancel()
	<-r.done
	a.Occupier.forget(r.turn)
	a.asking.Store(false)
	for range r.posts {
		a.Signals.withdrawAnswer(r.answer)
	}
	if r.wakes {
		a.Signals.withdrawAnswer(r.ticket ^ wakeBit)
	}
	a.mu.Lock()
	a.request, a.unlocks = nil, a.unlocks || !taken
	a.mu.Unlock()
}

// Answer inspects a message of PostgreSQL before the session gets it, and releases the cluster-wide locks that the message shows to have ended.
// more means that further messages are already buffered.
func (a *Feature) Answer(msg []byte, more bool) {
	typ := msg[0]
	if typ != 'C' && typ != 'Z' || !a.used.Load() {
		return
	}
	if typ == 'Z' {
		a.endRequest(false)
		last, unlocks := a.Owner.AnswersLast(), a.hiddenUnlock.Load()
		// hiddenUnlock makes the gateway check which advisory locks remain, because a statement already sent may release one without notifying it. In
		// a pipeline that statement may run after this ReadyForQuery, so only the last outstanding ReadyForQuery clears the flag.
		if last {
			a.hiddenUnlock.Store(false)
		}
		a.note(unlocks, msg[5] != 'T')
		a.releaseEnded(msg[5])
		if a.recheck = a.recheck || unlocks; a.recheck && last && msg[5] == 'I' {
			a.recheck = false
			a.recheckSessionLocks()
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
	// In a pipeline no ReadyForQuery need follow a commit or a rollback, so the ended transaction's cluster-wide advisory locks are released here. If
	// more of PostgreSQL's messages have already arrived, that is put off, since a ReadyForQuery among them may show which locks have ended, and save
	// a query.
	if !more {
		a.releaseEnded(0)
	}
}

// recheckSessionLocks records that the session has no session-level advisory lock, if its idle backend holds none. Later commits then skip the search
// for such locks, which they would have to send to the other nodes.
func (a *Feature) recheckSessionLocks() {
	if !a.Owner.SessionLocks() || a.holding.Load() {
		return
	}
	if !a.hidden.Load() {
		a.Owner.NoSessionLocks()
	} else if locks, err := a.Signals.backendLocks(a.PID); err == nil && len(locks) == 0 {
		a.Owner.NoSessionLocks()
	}
}

// Close releases all cluster-wide locks of the session, including those on rows and tables. Notice and Answer must not be called afterwards.
func (a *Feature) Close() {
	if t := a.trial.Load(); t != nil {
		t.endRun()
		t.endWait(nil)
	}
	a.endRequest(false)
	a.mu.Lock()
	a.closed = true
	a.mu.Unlock()
	_, after := a.Owner.Committing()
	a.Locks.ReleaseAll(a.PID, after)
}

// releaseEnded releases the cluster-wide advisory locks that the backend no longer holds in PostgreSQL. status is the transaction status of a
// ReadyForQuery, or 0 if the backend may be running a statement. During a commit releaseEnded does nothing, because the locks must last until the
// nodes have decided to commit or abort.
func (a *Feature) releaseEnded(status byte) {
	if !a.used.Load() {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed || !a.unlocks && !a.undone {
		return
	}
	committing, after := a.Owner.Committing()
	if committing {
		return
	}
	var local []mtm.AdvisoryLock
	read := a.mustRead(status)
	if read {
		var err error
		if local, err = a.Signals.stillHeld(a.PID, a.held); err != nil {
			a.Signals.Log.Warn("could not read a session's advisory locks; their release is delayed", "err", err)
			time.AfterFunc(releaseRetry, func() { a.releaseEnded(0) })
			return
		}
		if committing, after = a.Owner.Committing(); committing {
			// A commit may have begun during the query above. Its PREPARE TRANSACTION moves locks from the backend to the prepared transaction, so
			// they look released although they must last until the commit is decided.
			return
		}
	}
	for _, lock := range a.removeEnded(local, read, status) {
		a.Locks.Release(a.PID, mtm.LockKey{Advisory: lock.AdvisoryKey}, lock.Mode, after)
	}
}

// mustRead reports whether the gateway must query PostgreSQL to learn which of the session's advisory locks have been released, or can infer that
// from status, the session's transaction status. The caller holds mu.
func (a *Feature) mustRead(status byte) bool {
	for _, levels := range a.held {
		if a.unlocks && (levels&levelSession != 0 || status != 'I') || levels&levelTransaction != 0 && (levels&levelSession != 0 || status != 'I') {
			return true
		}
	}
	return false
}

// removeEnded removes from held, the session's cluster-wide advisory locks, those that the backend has released in PostgreSQL, and returns them. If
// read is set, PostgreSQL was queried, and local lists the locks that remain. Otherwise just the transaction-level locks count as released. The
// caller holds mu.
func (a *Feature) removeEnded(local []mtm.AdvisoryLock, read bool, status byte) (ended []mtm.AdvisoryLock) {
	stays := make(map[mtm.AdvisoryLock]bool, len(local)+1)
	for _, lock := range local {
		stays[lock] = true
	}
	if a.request != nil {
		stays[a.request.lock] = true
	}
	a.heldMu.Lock()
	defer a.heldMu.Unlock()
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

// noteHeld updates the atomic flags that say whether the session has any cluster-wide advisory lock, and any at session level. It is called after the
// set of held locks has changed. The caller holds mu.
func (a *Feature) noteHeld() {
	lasting := false
	for _, levels := range a.held {
		if lasting = levels&levelSession != 0; lasting {
			break
		}
	}
	a.holding.Store(len(a.held) > 0)
	a.lasting.Store(lasting)
}
