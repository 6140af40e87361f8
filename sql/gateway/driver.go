package gateway

import (
	"context"
	"sync"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/reply"
	"mtm/sql/gateway/internal/session"
	"mtm/sql/gateway/internal/wire"
)

// driver runs one session.Session. One goroutine reads the client, and one PostgreSQL. Whichever goroutine has an input takes the lock, gives
// it to the session, and carries out the effects itself, as far as its role allows. So neither a read nor a commit needs a third.
type driver struct {
	db       *served
	srv      *Server
	login    *login.Login
	ctx      context.Context // of the session; goroutines of others make its calls too
	features features
	pacing   pacing

	mu       sync.Mutex
	changed  sync.Cond
	session  *session.Session
	reading  reading
	backend  writer
	client   writer
	stopWait func() // ends the wait that PostgreSQL knows nothing of; nil: there is none
	timer    *time.Timer
	timerAt  time.Time // zero: it is not running
	workers  int       // calls and workers that are under way
	closed   bool      // the session is, and takes no more input
}

// writer is the writing half of a connection.
type writer struct {
	busy   bool // a goroutine is writing, and takes what is due next
	failed bool
	spare  []byte
}

// role says what a goroutine may wait for.
type role uint8

const (
	bystander     role = iota // nothing
	backendReader             // the client, and a commit. PostgreSQL may wait for it, so it writes there only what cannot block
	clientReader              // both sides, and calls during which the client need not be watched
	worker                    // anything
)

// safeWrite is how many bytes a socket takes without blocking, if PostgreSQL has read all that came before.
const safeWrite = 16 << 10

// lastWrite bounds the writes of a session that is cut off.
const lastWrite = time.Second

// input gives the session an input.
func (d *driver) input(r role, give func(*session.Session)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.closed {
		give(d.session)
		d.carryOut(r)
	}
}

// view is the session's present one.
func (d *driver) view() session.View {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.session.View()
}

func (d *driver) standing() session.Standing {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.session.Standing()
}

// carryOut does what the session has asked for, or starts a worker for it. mu is held, and released while it waits.
func (d *driver) carryOut(r role) {
	for wrote := false; ; {
		e := d.session.Effects()
		d.signal(e.Signals)
		d.follow()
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
		if e.Call != nil { // a client that does not read must not hold it up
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

// spawn runs f in a worker, with mu held. The caller holds mu.
func (d *driver) spawn(f func()) {
	d.workers++
	go func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		f()
		d.carryOut(worker)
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
		_ = login.Socket(d.login.Backend).Close() // beneath TLS, so that it does not block
	}
	for i := range s.Cancels {
		d.spawn(func() {
			d.unlocked(func() { d.srv.cancelBackend(d.login.Key) })
			if d.session.CancelSent(); s.Slow && i == 0 {
				d.srv.slowCancels.Release(1)
			}
		})
	}
	if !s.GiveUp.IsZero() {
		d.spawn(func() { d.unlocked(func() { d.srv.conf.Commits.Cancel(s.GiveUp) }) })
	}
}

// follow brings the timer and the waiting goroutines up to date with the session.
func (d *driver) follow() {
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
	}
	if view.Closed && !d.closed {
		d.closed = true
		_, _ = d.login.Conn.SetReadDeadline(time.Unix(1, 0)), d.login.Backend.SetWriteDeadline(time.Now().Add(lastWrite))
		if _, cause := d.session.Cause(); cause != wire.ErrLeft { // else it may take its time for the last answer
			_ = d.login.Conn.SetWriteDeadline(time.Now().Add(lastWrite))
		}
	}
	d.changed.Broadcast()
}

// tick may come at any time.
func (d *driver) tick() {
	d.input(bystander, func(s *session.Session) {
		d.timerAt = time.Time{}
		s.Tick(d.client.busy)
	})
}

// writeBackend leaves an error to PostgreSQL's reader, which may still get the reason.
func (d *driver) writeBackend() {
	w := &d.backend
	w.busy, w.spare = true, d.session.ToBackend(w.spare)
	d.changed.Broadcast()
	d.unlocked(func() { _, _ = d.login.Backend.Write(w.spare) })
	w.busy = false
}

func (d *driver) writeClient() {
	w, leased := &d.client, false
	w.spare, leased = d.session.ToClient(w.spare)
	w.busy = true
	d.changed.Broadcast()
	if failed := w.failed; !failed {
		d.unlocked(func() { failed = !d.deliver(w.spare, leased) })
		w.failed = failed
	}
	w.busy = false
	d.session.Written(!w.failed)
}

// deliver writes to the client. What it has read goes out only under a lease. Without one, the client is told so instead, and the session
// ends: the client may have seen part of the answer.
func (d *driver) deliver(b []byte, leased bool) bool {
	conn := d.login.Conn
	if leased {
		if e := wire.AsError(d.srv.conf.Commits.Admit(context.Background(), false)); e != nil {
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
	for d.carryOut(worker); d.workers > 0 || d.client.busy || d.backend.busy; {
		d.changed.Wait()
	}
	d.timer.Stop()
	d.stopReading()
	told, cause := d.session.Cause()
	d.mu.Unlock()
	if e, ok := cause.(*mtm.Error); told && (cause == wire.ErrLeft || ok && e.Code == mtm.CodeProtocol) {
		login.Linger(d.login.Conn)
	}
	if told && cause == wire.ErrLeft { // it was dismissed
		d.features.ending.Do(d.srv.conf.Ending)
	}
	d.srv.exits.end(d.ctx, d.login.Backend, backendEnded)
	<-backendEnded
	d.features.close()
	return cause
}

var errShutDown = &mtm.Error{Code: mtm.CodeAdminShutdown, Msg: "terminating connection due to administrator command"}

// readClient returns when the session is closed.
func (d *driver) readClient() {
	d.mu.Lock()
	defer d.mu.Unlock()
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

// readBackend returns when the connection to PostgreSQL has ended.
func (d *driver) readBackend() {
	err := d.readMessages(d.login.FromBackend)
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
		default: // up to the length that PostgreSQL can send
			msg, err = r.AppendTo(make([]byte, 0, size), size)
		}
		if err != nil {
			return err
		}
		if msg != nil {
			d.paceAnswer(typ, msg[5:])
			instead, taken := d.features.look(msg, r.Buffered() > 0)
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

// fromBackend gives the session what PostgreSQL's reader has read. While a whole message more is here, the effects wait for that. The reader
// waits while the client has much to take. partial: the rest of a message is still to come.
func (d *driver) fromBackend(r *wire.Reader, partial bool, give func(*session.Session)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return
	}
	give(d.session)
	much := func() bool { _, due := d.session.Due(); return due >= reply.WriteAt }
	if more := r.Peek(); !partial && len(more) >= 5 && wire.Size(more) <= len(more) && !much() {
		return
	}
	for d.carryOut(backendReader); much() && !d.closed; {
		d.changed.Wait()
	}
}
