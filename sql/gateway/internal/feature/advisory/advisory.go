// Package advisory makes advisory locks hold across nodes.
//
// A client's calls are redirected to functions of schema mtm (package schema, advisory.sql), which ask the gateway for the cluster's lock and
// then take the local one. The gateway does not count locks or follow savepoints: whenever a lock may have ended, it reads what the backend
// still holds, and releases the rest. So it releases no cluster lock while the local one is held.
package advisory

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
)

// Locks is the cluster's lock manager. pid is the PostgreSQL process of the session that owns the lock. Locks are not counted: a session
// holds a key in a mode, or does not.
type Locks interface {
	// Acquire waits until the session holds key in mode. With try it does not wait for another holder, and reports false instead.
	// If ctx ends first, the request is withdrawn, and the error is 57014.
	Acquire(ctx context.Context, pid int32, key mtm.LockKey, mode mtm.LockMode, try bool) (bool, *mtm.Error)
	// Release gives a lock up, without blocking. No other session gets it before all members have finished the transaction after,
	// which is the session's last one that had a permit, or zero.
	Release(pid int32, key mtm.LockKey, mode mtm.LockMode, after mtm.GID)
	// ReleaseAll is Release for all that the session holds or waits for.
	ReleaseAll(pid int32, after mtm.GID)
}

// Owner is the session that holds the locks.
type Owner interface {
	// Committing reports whether a commit is under way. after must be finished on all members before another session gets a lock of this one.
	Committing() (committing bool, after mtm.GID)
	// AnswersLast reports whether the next ReadyForQuery is the last answer that PostgreSQL owes.
	AnswersLast() bool
	// Fail makes the statement that runs fail.
	Fail(*mtm.Error)
	// SessionLocks reports whether the backend may hold a lock of session level; NoSessionLocks says that it holds none.
	SessionLocks() bool
	NoSessionLocks()
}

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

// Feature is the cluster-wide advisory locks of the session of process PID.
type Feature struct {
	plan.Passive
	PID     int32
	Owner   Owner
	Locks   Locks       // nil: all locks are local
	Enabled func() bool // they hold across nodes now
	// Redirects is Enabled as it was when the statement that is being read arrived. It does not block.
	Redirects func() bool
	Signals   Signals

	hidden       atomic.Bool // the session has run code that may take a lock without asking
	unredirected atomic.Bool // it has sent a call that was left as it is
	used         atomic.Bool // the session has asked for one, or may have taken one out of sight; until then the fields under mu are not looked at
	holding      atomic.Bool // held is not empty
	lasting      atomic.Bool // one of held is of session level
	hiddenUnlock atomic.Bool // the request that runs may unlock without telling
	recheck      bool        // belongs to the caller of Answer: recheckSessionLocks is due

	// mu is held during queries on Signals, and calls of Owner. To change held takes heldMu too, which is enough to read it.
	mu, heldMu sync.Mutex
	held       map[mtm.AdvisoryLock]lockLevels
	request    *lockRequest // that the backend waits for, or is about to take locally
	unlocks    bool         // any lock may have ended since the backend's locks were read
	undone     bool         // transaction-level locks may have
	closed     bool         // the session has ended
}

// Holds reports whether the cluster has granted the session a lock, and whether one is of session level.
func (a *Feature) Holds() (some, lasting bool) { return a.holding.Load(), a.lasting.Load() }

// lockRequest is an "acquire" message, and the goroutine that serves it.
type lockRequest struct {
	ticket int64
	lock   mtm.AdvisoryLock
	level  lockLevels
	try    bool

	cancel context.CancelFunc
	done   chan struct{} // closed when the goroutine has ended; the fields below may be read then
	answer int64         // the key that Signals holds for it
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

// Notice handles one of PostgreSQL, without its type and length, and reports true, if it comes from the lock functions.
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

// note records that any lock (unlocks), or a transaction-level one (undone), may have ended.
func (a *Feature) note(unlocks, undone bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.unlocks, a.undone = a.unlocks || unlocks, a.undone || undone
}

// beginRequest serves r in a goroutine, for which endRequest waits.
func (a *Feature) beginRequest(r *lockRequest) {
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel, r.done = cancel, make(chan struct{})
	a.used.Store(true)
	a.mu.Lock()
	a.request = r
	a.mu.Unlock()
	go func() {
		defer close(r.done)
		granted, e := a.acquire(ctx, r)
		if r.answer = r.ticket; !granted {
			r.answer++
		}
		for e == nil && ctx.Err() == nil { // again if it is not read: the connection that holds it may have broken
			if e = a.Signals.postAnswer(r.answer); e == nil {
				r.posts++
				select {
				case <-ctx.Done():
				case <-time.After(time.Duration(r.posts) * repostAfter):
					if time.Duration(r.posts)*repostAfter >= overdue {
						e = overslept(a.Signals.Conn, a.PID)
					}
				}
			}
		}
		if e != nil && ctx.Err() == nil {
			a.Owner.Fail(e)
		}
	}()
}

// acquire takes the cluster's lock, unless the session has it.
func (a *Feature) acquire(ctx context.Context, r *lockRequest) (bool, *mtm.Error) {
	if a.Locks == nil || !a.Enabled() { // the statement was prepared before the setting was turned off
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
	a.mu.Lock()
	defer a.mu.Unlock()
	a.heldMu.Lock()
	defer a.heldMu.Unlock()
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

// endRequest withdraws the open request, if any, and its answer. taken: if it was granted, the backend holds the local lock.
func (a *Feature) endRequest(taken bool) {
	a.mu.Lock()
	r := a.request
	a.mu.Unlock()
	if r == nil {
		return
	}
	r.cancel()
	<-r.done
	for range r.posts {
		a.Signals.withdrawAnswer(r.answer)
	}
	a.mu.Lock()
	a.request, a.unlocks = nil, a.unlocks || !taken
	a.mu.Unlock()
}

// Answer looks at a message of PostgreSQL before the session gets it. more: further ones have come already.
func (a *Feature) Answer(msg []byte, more bool) {
	typ := msg[0]
	if typ != 'C' && typ != 'Z' || !a.used.Load() {
		return
	}
	if typ == 'Z' {
		a.endRequest(false)
		last, unlocks := a.Owner.AnswersLast(), a.hiddenUnlock.Load()
		if last { // else the statement may come behind this ReadyForQuery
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
	if !more { // in a pipeline no ReadyForQuery need follow
		a.releaseEnded(0)
	}
}

// recheckSessionLocks lets the commits of an idle backend that holds no advisory lock go without a look at its locks again.
func (a *Feature) recheckSessionLocks() {
	if !a.Owner.SessionLocks() || a.Signals.Conn == nil || a.holding.Load() {
		return
	}
	if !a.hidden.Load() {
		a.Owner.NoSessionLocks()
	} else if locks, err := a.Signals.backendLocks(a.PID); err == nil && len(locks) == 0 {
		a.Owner.NoSessionLocks()
	}
}

// Close releases all locks of the session, of any kind. It follows the last call of Notice and Answer.
func (a *Feature) Close() {
	a.endRequest(false)
	a.mu.Lock()
	a.closed = true
	a.mu.Unlock()
	if _, after := a.Owner.Committing(); a.Locks != nil {
		a.Locks.ReleaseAll(a.PID, after)
	}
}

// releaseEnded releases the cluster locks that the backend no longer holds. status is that of the transaction if the backend is known to
// be idle, else 0. During a commit it does nothing: the locks last until the outcome.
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
		if committing, after = a.Owner.Committing(); committing { // PREPARE TRANSACTION may have taken the locks from the backend meanwhile
			return
		}
	}
	for _, lock := range a.removeEnded(local, read, status) {
		a.Locks.Release(a.PID, mtm.LockKey{Advisory: lock.AdvisoryKey}, lock.Mode, after)
	}
}

// mustRead reports whether only the backend can tell which locks have ended; mu is held.
func (a *Feature) mustRead(status byte) bool {
	for _, levels := range a.held {
		if a.unlocks && (levels&levelSession != 0 || status != 'I') || levels&levelTransaction != 0 && (levels&levelSession != 0 || status != 'I') {
			return true
		}
	}
	return false
}

// removeEnded takes the locks that have ended out of held; mu is held. local is what the backend holds, if read.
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

// noteHeld publishes a change of held; mu is held.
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
