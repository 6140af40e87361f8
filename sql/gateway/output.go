package gateway

import (
	"encoding/binary"
	"slices"
	"sync"
	"sync/atomic"

	"mtm"
	"mtm/sql/gateway/internal/wire"
)

// output buffers the messages for the client. It can hold back the answer to a unit, so that the unit can be run again unnoticed.
//
// Both goroutines and the notice timer use it. Its methods take mu, unless they say that it is held. mu is taken before session.mu,
// and stays held during a write to the client.
type output struct {
	deliver func([]byte) error // writes to the client; called with mu held
	running func() bool        // reports whether PostgreSQL still owes an answer; called with mu held
	leased  atomic.Bool        // the unit's answer needs a lease when it goes out

	mu      sync.Mutex
	buf     []byte // not written yet
	holdAt  int    // buf is held back from here on; -1: nothing is
	strict  bool   // hold the client's CommandComplete back, however long what precedes it
	calm    bool   // what is in buf waits for more
	spilled bool   // some of what was to be held back was sent
	extra   int    // so much may be held back beyond holdLimit
	lost    error  // writing to the client failed
	notices notices
}

// newUnit begins a unit: what the one before has read is written first, if any of it still lies here.
func (o *output) newUnit() {
	o.forgetNotices()
	if o.leased.Load() {
		o.writeNow()
		o.leased.Store(false)
	}
}

// writeNow writes what is not held back, even while a commit is under way.
func (o *output) writeNow() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.writeOut()
}

// add buffers msg and never writes, so it may be called under session.mu; mu is held.
func (o *output) add(msg []byte) { o.buf = append(o.buf, msg...) }

// endHold stops holding output back, without writing it; mu is held.
func (o *output) endHold() { o.holdAt = -1 }

// err is why the client cannot be written to, if so.
func (o *output) err() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.lost
}

// emit gives a message to the client, later: when nothing more comes from PostgreSQL at once, or much has gathered.
func (o *output) emit(msg []byte) {
	o.mu.Lock()
	o.appendOut(msg)
	o.mu.Unlock()
}

// emitAside gives the client what belongs to no answer, as notifications do. It is neither held back nor thrown away with what is.
func (o *output) emitAside(msg []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.holdAt < 0 {
		o.appendOut(msg)
		return
	}
	o.buf = slices.Insert(o.buf, o.holdAt, msg...)
	o.holdAt += len(msg)
}

// appendOut is emit with mu held.
func (o *output) appendOut(msg []byte) {
	o.buf = append(o.buf, msg...)
	if o.holdAt >= 0 && o.overfull(0) {
		o.holdAt, o.spilled = -1, true
	}
	if o.holdAt < 0 && len(o.buf) >= flushAt {
		o.writeOut()
	}
}

// flushOut writes what is not held back.
func (o *output) flushOut() {
	o.mu.Lock()
	if len(o.buf) > 0 && o.holdAt != 0 && !o.calm {
		o.writeOut()
	}
	o.mu.Unlock()
}

// setCalm: while a commit is under way, a few bytes before its answer are not worth waking the client for.
func (o *output) setCalm(calm bool) {
	o.mu.Lock()
	o.calm = calm
	o.mu.Unlock()
}

// writeOut writes up to what is held back; mu is held. A client that is gone loses it.
func (o *output) writeOut() {
	n := len(o.buf)
	if o.holdAt >= 0 {
		n = o.holdAt
	}
	if o.lost == nil && n > 0 {
		o.lost = o.deliver(o.buf[:n])
	}
	o.buf = o.buf[:copy(o.buf, o.buf[n:])]
	if o.holdAt >= 0 {
		o.holdAt = 0
	}
	if cap(o.buf) > 4*flushAt && len(o.buf) < flushAt {
		o.buf = append(make([]byte, 0, flushAt), o.buf...)
	}
}

// hold keeps the client's output back from now on, so that it can be thrown away; strict: CommandComplete is kept back
// even if so much preceded it that the rest was sent.
func (o *output) hold(strict bool) {
	o.mu.Lock()
	o.holdAt, o.strict, o.spilled, o.extra = len(o.buf), strict, false, 0
	o.mu.Unlock()
}

// spill sends what is held back: the client has to act on it.
func (o *output) spill() {
	o.mu.Lock()
	if o.holdAt >= 0 {
		o.holdAt, o.spilled = -1, true
	}
	o.writeOut()
	o.mu.Unlock()
}

// overfull reports whether what is held back, with more bytes, exceeds the limit; mu is held.
func (o *output) overfull(more int) bool { return len(o.buf)-o.holdAt+more > holdLimit+o.extra }

// holdForCancel raises the limit, so that a statement's rows do not overtake its cancel. It fails if the client was sent part of the
// answer already. It does not wait for mu: who has that is sending him more.
func (o *output) holdForCancel() bool {
	if !o.mu.TryLock() {
		return false
	}
	defer o.mu.Unlock()
	if !o.spilled {
		o.extra = cancelHold
	}
	return !o.spilled
}

// intact reports whether all output since hold is still here.
func (o *output) intact() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.holdAt >= 0 && !o.spilled
}

// drop throws away what is held back.
func (o *output) drop() {
	o.mu.Lock()
	if o.holdAt >= 0 {
		o.buf = o.buf[:o.holdAt]
	}
	o.notices.next = 0
	o.mu.Unlock()
}

// release ends the hold, adds msg, and writes all.
func (o *output) release(msg []byte) {
	o.mu.Lock()
	o.holdAt, o.strict = -1, false
	o.buf = append(o.buf, msg...)
	o.writeOut()
	o.mu.Unlock()
}

// dropResults throws away the results, held back, of what has failed: a CommandComplete says that a Query is committed, and some drivers take an
// error behind it for a broken connection. Which statements are prepared or closed the client must know: that stays, with all before it.
// left: results are among that.
func (o *output) dropResults() (left bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.holdAt < 0 {
		return false
	}
	first := len(o.buf)
	for at := o.holdAt; at < len(o.buf); at += 1 + int(binary.BigEndian.Uint32(o.buf[at+1:])) {
		switch o.buf[at] {
		case '1', '3': // ParseComplete, CloseComplete
			left = left || first < at
			first = len(o.buf)
		case 'D', 'C', 'I', 's', 'H', 'V':
			first = min(first, at)
		}
	}
	o.buf = o.buf[:first]
	return left
}

// fail tells the client e instead of the results that are held back, then status.
func (o *output) fail(e *mtm.Error, status byte) {
	if !o.dropResults() && o.intact() {
		o.leased.Store(false) // nothing is left of what was read
	}
	o.release(wire.AppendReady(wire.AppendError(nil, 'E', "ERROR", e), status))
}

// holdComplete holds back from here on, if what preceded was too long to be held back with size bytes more.
func (o *output) holdComplete(size int) {
	o.mu.Lock()
	if o.strict && o.holdAt >= 0 && o.overfull(size) {
		o.holdAt, o.spilled = -1, true
	}
	if o.strict && o.holdAt < 0 {
		o.writeOut()
		o.holdAt = len(o.buf)
	}
	o.mu.Unlock()
}

// dropLastComplete removes the last CommandComplete from what is buffered.
func (o *output) dropLastComplete() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.holdAt < 0 {
		return
	}
	from, to := 0, 0
	for at := o.holdAt; at < len(o.buf); {
		next := at + 1 + int(binary.BigEndian.Uint32(o.buf[at+1:]))
		if o.buf[at] == 'C' {
			from, to = at, next
		}
		at = next
	}
	o.buf = slices.Delete(o.buf, from, to)
}
