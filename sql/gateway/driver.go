package gateway

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/process/contain"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/procedure"
	"mtm/sql/gateway/internal/reply"
	"mtm/sql/gateway/internal/session"
	"mtm/sql/gateway/internal/wire"
)

// driver does the I/O for one session.Session, which is a pure state machine. One goroutine reads the client, and one reads PostgreSQL. Each passes
// what it has read to the session under mu, and itself performs the resulting socket writes and blocking operations, unless waiting for them would
// keep it from reading for too long. Therefore neither a read nor a commit needs a third goroutine.
type driver struct {
	db     *served
	srv    *Server
	login  *login.Login
	routed bool // this node serves the session as the leader
	// ctx lasts as long as the client's session. It is stored, and not passed as an argument, because goroutines from outside the session can also
	// start blocking operations on the session's behalf.
	ctx      context.Context
	features features
	pacing   pacing
	notifier notifier

	mu       sync.Mutex
	changed  sync.Cond
	session  *session.Session
	reading  reading
	backend  writer
	client   writer
	stopWait func() // ends the session's current wait outside PostgreSQL; nil if there is none
	timer    *time.Timer
	timerAt  time.Time // when timer fires; zero if it is stopped
	// workers counts the session's helper goroutines and blocking operations that are in progress. The session is torn down only when none is left.
	workers int
	closed  bool // the session has ended, and takes no more input

	// These serve to end the session after a panic (panics.go).
	wrecked   bool
	commit    commitRecord
	piecewise bool // the client may have got only a part of a long message
}

// writer is the writing half of a connection.
type writer struct {
	busy   bool // a goroutine is writing, and will also write the bytes that become due meanwhile
	failed bool
	spare  []byte
}

// role classifies the goroutine that has just passed an input to a session's state machine. It determines which of the resulting socket writes and
// blocking calls the goroutine may perform itself, and which it must leave to a new goroutine.
type role uint8

const (
	// bystander is the role of a goroutine that must not block on the session's I/O at all, such as a timer's, or one that aborts the session's
	// transaction from outside.
	bystander role = iota
	// backendReader is the role of the goroutine that reads PostgreSQL's messages. It may wait for a write to the client and for a commit. It writes
	// to PostgreSQL only what cannot block, because PostgreSQL may itself be waiting for this goroutine to read.
	backendReader
	// clientReader identifies the goroutine that reads the client's messages. It may wait for writes to the client and to PostgreSQL, and for
	// operations that usually return at once, such as getting permission to commit. In a longer wait it would not notice the client disconnect.
	clientReader
	// worker identifies a helper goroutine that reads neither the client nor PostgreSQL. It may therefore wait for anything on the session's behalf,
	// such as a socket write, a cluster-wide lock or the outcome of a commit.
	worker
)

// safeWrite is how many bytes a socket takes without blocking, if PostgreSQL has read all that came before.
const safeWrite = 16 << 10

// lastWrite is the timeout for the final writes of a session that is being terminated.
const lastWrite = time.Second

// input feeds an event to the session's state machine by calling give under mu. It then performs the socket writes and blocking calls that result, as
// far as a goroutine in role r may block on them. It does nothing once the session is closed.
func (d *driver) input(r role, give func(*session.Session)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.closed {
		d.guarded(func() {
			give(d.session)
			d.carryOut(r)
		})
	}
}

// view returns a snapshot of the session's state, such as whether it is idle, in a transaction block or closed. It takes mu.
func (d *driver) view() session.View {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.session.View()
}

func (d *driver) standing() session.Standing {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.wrecked {
		return d.wreckedStanding()
	}
	return d.session.Standing()
}

// carryOut performs the socket writes and blocking operations that the session's state machine has asked for. r says what the calling goroutine may
// wait for: one that reads a socket must soon read again, and a timer's must not wait at all. A new goroutine does the rest. The caller holds mu,
// which is released during waits.
func (d *driver) carryOut(r role) {
	for wrote := false; ; {
		e := d.session.Effects()
		d.signal(e.Signals)
		d.syncWithSession()
		toBackend, toClient := d.session.Due()
		if d.backend.busy {
			toBackend = 0
		}
		if d.client.busy {
			toClient = 0
		}
		if e.Call != nil && toBackend+toClient == 0 && d.mayCall(r, e.Call) {
			d.call(e.Call)
			continue
		}
		if e.Call != nil {
			// The blocking operation, such as a step of a commit, gets its own goroutine: the write below stalls if the client does not read.
			d.spawn(func() { d.call(e.Call) })
		}
		switch {
		case toBackend+toClient == 0:
			return
		case r == bystander, r == backendReader && toBackend > 0 && (wrote || toBackend > safeWrite):
			d.spawn(func() {})
			return
		case toBackend > 0:
			wrote = true
			d.writeBackend()
		default:
			d.writeClient()
		}
	}
}

// spawn starts a helper goroutine that runs f with mu held, and then performs the session's pending writes and calls. The caller holds mu.
func (d *driver) spawn(f func()) {
	d.workers++
	go func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.guarded(func() {
			f()
			d.carryOut(worker)
		})
		d.workers--
		d.changed.Broadcast()
	}()
}

// unlocked runs f without mu.
func (d *driver) unlocked(f func()) {
	d.mu.Unlock()
	defer d.mu.Lock()
	f()
}

func (d *driver) signal(s session.Signals) {
	if s.Disconnect {
		_ = login.Socket(d.login.Backend).Close() // closing the socket beneath TLS cannot block
	}
	for i := range s.Cancels {
		d.spawn(func() {
			d.unlocked(func() { d.srv.cancelBackend(d.login.Key) })
			if s.Slow && i == 0 {
				d.srv.slowCancels.Release(1)
			}
			d.session.CancelSent()
		})
	}
	if s.Post != nil {
		d.spawn(func() {
			var err error
			if d.unlocked(func() { err = s.Post.Call.Give(d.ctx, s.Post.Order) }); err != nil && !errors.Is(err, procedure.ErrClosed) {
				_ = login.Socket(d.login.Backend).Close()
				d.session.BackendGone(err)
			}
		})
	}
	if !s.GiveUp.IsZero() {
		d.spawn(func() { d.unlocked(func() { d.srv.conf.Commits.Cancel(s.GiveUp) }) })
	}
}

// syncWithSession brings the timer, the socket deadlines and the waiting goroutines up to date with the session's state. The caller holds mu.
func (d *driver) syncWithSession() {
	view := d.session.View()
	if view.Interrupted && d.stopWait != nil {
		d.stopWait()
	}
	if at := d.session.Deadline(); !at.IsZero() && (d.timerAt.IsZero() || at.Before(d.timerAt)) {
		d.timerAt = at
		d.timer.Reset(time.Until(at))
	} else if at.IsZero() && !d.timerAt.IsZero() {
		d.timerAt = at
		d.timer.Stop()
	}
	if view.AtRest {
		d.stopReading()
		if d.piecewise {
			_, due := d.session.Due()
			d.piecewise = due > 0
		}
	}
	if view.Closed && !d.closed {
		d.closed = true
		_, _ = d.login.Conn.SetReadDeadline(time.Unix(1, 0)), d.login.Backend.SetWriteDeadline(time.Now().Add(lastWrite))
		if _, cause := d.session.Cause(); cause != wire.ErrLeft { // a client that has left may read its last answer slowly
			_ = d.login.Conn.SetWriteDeadline(time.Now().Add(lastWrite))
		}
	}
	d.changed.Broadcast()
}

// tick lets the session act on its expired deadlines, and disconnect an idle client if the node is being taken out of service (drained). It is safe
// to call at any time.
func (d *driver) tick() {
	d.input(bystander, func(s *session.Session) {
		d.timerAt = time.Time{}
		s.Tick(d.client.busy)
	})
}

// writeBackend sends PostgreSQL the bytes that are due. A write error is ignored: the goroutine that reads PostgreSQL notices the broken
// connection, and may still receive the reason.
func (d *driver) writeBackend() {
	w := &d.backend
	w.busy, w.spare = true, d.session.ToBackend(w.spare)
	d.changed.Broadcast()
	d.unlocked(func() { contain.Critical(func() { _, _ = d.login.Backend.Write(w.spare) }) })
	w.busy = false
}

func (d *driver) writeClient() {
	w, leased := &d.client, false
	w.spare, leased = d.session.ToClient(w.spare)
	w.busy = true
	d.changed.Broadcast()
	if failed := w.failed; !failed {
		d.unlocked(func() { contain.Critical(func() { failed = !d.deliver(w.spare, leased) }) })
		w.failed = failed
	}
	w.busy = false
	d.session.Written(!w.failed)
}

// deliver writes b to the client, and reports success. If leased is set, b has results of reads, which may be sent only while the node has its
// read lease. Without the lease the client gets a FATAL error instead, and the session ends, because the client may have seen part of the
// answer.
func (d *driver) deliver(b []byte, leased bool) bool {
	conn := d.login.Conn
	if leased {
		if e := cmp.Or(wire.AsError(d.srv.conf.Commits.Admit(context.Background(), false)), d.quarantines()); e != nil {
			if gid := d.standing().Commit; !gid.IsZero() {
				e = mtm.Unknown(gid, e.Msg)
			}
			_ = conn.SetWriteDeadline(time.Now().Add(lastWrite))
			_, _ = conn.Write(wire.AppendError(nil, 'E', "FATAL", e))
			closeWrite(conn)
			return false
		}
	}
	_, err := conn.Write(b)
	d.srv.count.toClient.Add(int64(len(b)))
	return err == nil
}

// run serves the session to its end, and returns why it has ended.
func (d *driver) run() error {
	defer context.AfterFunc(d.ctx, func() {
		d.features.ending.Do(d.srv.conf.Ending)
		d.input(bystander, func(s *session.Session) { s.Evict(errShutDown, true) })
		if d.view().Closed {
			_ = d.login.Conn.SetWriteDeadline(time.Now().Add(lastWrite))
		}
	})()
	backendEnded := make(chan struct{})
	go func() {
		defer close(backendEnded)
		d.readBackend()
	}()
	d.readClient()

	d.mu.Lock()
	for d.guarded(func() { d.carryOut(worker) }); d.workers > 0 || d.client.busy || d.backend.busy; {
		d.changed.Wait()
	}
	d.timer.Stop()
	d.stopReading()
	told, cause := d.session.Cause()
	wrecked := d.wrecked
	d.mu.Unlock()
	if wrecked {
		d.settleCommit()
	}
	if e, ok := cause.(*mtm.Error); told && (cause == wire.ErrLeft || ok && e.Code == mtm.CodeProtocol) {
		login.Linger(d.login.Conn)
	}
	if told && cause == wire.ErrLeft {
		// In a drain or a shutdown the gateway ends many sessions at once. Ending may pause, so that their processes do not all exit together.
		d.features.ending.Do(d.srv.conf.Ending)
	}
	d.srv.exits.end(d.ctx, d.login.Backend, backendEnded)
	<-backendEnded
	d.mu.Lock()
	draws := d.session.Untold()
	d.unlocked(func() { d.db.tell(d.ctx, draws) }) // while the session has the turn
	if d.wrecked {
		d.session.CloseWreck(d.commit.live)
	} else {
		d.session.Close()
	}
	d.mu.Unlock()
	d.features.close()
	d.notifier.close()
	return cause
}

var errShutDown = &mtm.Error{Code: mtm.CodeAdminShutdown, Msg: "terminating connection due to administrator command"}

// readClient passes the client's bytes to the session, and returns when the session is closed.
func (d *driver) readClient() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.guarded(d.passInput)
}

// passInput is readClient with mu held.
func (d *driver) passInput() {
	for d.carryOut(clientReader); !d.closed; {
		if !d.session.View().WantsInput {
			d.changed.Wait()
			continue
		}
		var b []byte
		var err error
		read := func() {
			b, err = d.login.FromClient.Piece(wire.ReadBuffer)
			d.paceInput(len(b))
			d.features.refresh()
		}
		if d.unlocked(read); d.closed {
			return
		}
		if d.srv.count.fromClient.Add(int64(len(b))); err != nil {
			d.session.ClientGone()
		} else {
			d.startReading()
			d.session.FromClient(b)
		}
		d.carryOut(clientReader)
	}
}

// readBackend passes PostgreSQL's messages to the session, and returns when the connection to PostgreSQL has ended.
func (d *driver) readBackend() {
	var err error
	if d.srv.guard.Session(func() { err = d.readMessages(d.login.FromBackend) }) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.wreck()
		return
	}
	d.input(bystander, func(s *session.Session) { s.BackendGone(err) })
}

func (d *driver) readMessages(r *wire.Reader) error {
	for {
		typ, size, err := r.Header()
		if err != nil {
			return err
		}
		var msg []byte
		switch {
		case wire.Fits(size):
			msg, err = r.Take(size)
		case d.passes(typ):
			for err == nil && size > 0 {
				msg, err = r.Piece(size)
				size -= len(msg)
				d.fromBackend(r, size > 0, func(s *session.Session) { s.PieceFromBackend(msg) })
			}
			msg = nil
		default: // any other long message is buffered whole, at any length that PostgreSQL can send
			msg, err = r.AppendTo(make([]byte, 0, size), size)
		}
		if err != nil {
			return err
		}
		if msg != nil {
			d.paceAnswer(typ, msg[5:])
			instead, taken := d.features.inspectMessage(msg, r.Buffered() > 0)
			d.fromBackend(r, false, func(s *session.Session) {
				if !taken {
					s.FromBackend(msg, instead)
				}
			})
		}
	}
}

func (d *driver) passes(typ byte) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.session.Passes(typ)
}

// fromBackend passes a message of PostgreSQL, or a piece of one, to the session. If another whole message is already buffered, the effects are
// postponed until that one is handled. fromBackend blocks while much output is queued for the client. partial means that the rest of the message
// is still to come.
func (d *driver) fromBackend(r *wire.Reader, partial bool, give func(*session.Session)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return
	}
	d.piecewise = d.piecewise || partial
	d.guarded(func() { d.pass(r, partial, give) })
}

// pass is fromBackend with mu held.
func (d *driver) pass(r *wire.Reader, partial bool, give func(*session.Session)) {
	give(d.session)
	much := func() bool { _, due := d.session.Due(); return due >= reply.WriteAt }
	if more := r.Peek(); !partial && len(more) >= 5 && wire.Size(more) <= len(more) && !much() {
		return
	}
	for d.carryOut(backendReader); much() && !d.closed; {
		d.changed.Wait()
	}
}
