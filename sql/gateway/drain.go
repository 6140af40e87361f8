package gateway

import (
	"context"
	"sync"
	"sync/atomic"

	"mtm"
)

// While a Server drains it refuses new sessions, and ends each open one between two transactions. A statement that is answered with
// errDrained has not run. Operators' sessions (mtm_admin) and open physical replication connections stay.

// errDraining comes before authentication, and has the SQLSTATE on which libpq tries its next host.
var errDraining = &mtm.Error{
	Code: mtm.CodeCannotConnect, Msg: "multimaster node is not accepting connections: it is drained for maintenance", Hint: "Connect to another node.",
}

var errDrained = &mtm.Error{
	Code: mtm.CodeAdminShutdown, Msg: "terminating connection because the node is drained for maintenance",
	Detail: "No transaction was open, and no further statement has run.", Hint: "Connect to another node.",
}

var errDrainTimeout = &mtm.Error{Code: mtm.CodeAdminShutdown, Msg: "terminating connection due to administrator command"}

// drainer knows the sessions that a drain waits for.
type drainer struct {
	on     atomic.Bool // changes under mu
	strict atomic.Bool // see RefuseUnlessOnline

	mu   sync.Mutex // taken before a session's locks
	open map[*session]*drainee
}

// drainee is how a drain ends one session.
type drainee struct {
	endIfIdle func() // must not block
	cut       context.CancelCauseFunc
}

// Drain begins or ends a drain. It does not block.
func (s *Server) Drain(on bool) {
	d := &s.drain
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.on.Store(on); on {
		for _, one := range d.open {
			one.endIfIdle()
		}
	}
}

// RefuseUnlessOnline has a node that does not serve refuse the login of a client, instead of its statements.
func (s *Server) RefuseUnlessOnline(on bool) { s.drain.strict.Store(on) }

// Undrained counts the sessions that a drain waits for.
func (s *Server) Undrained() int {
	s.drain.mu.Lock()
	defer s.drain.mu.Unlock()
	return len(s.drain.open)
}

// Interrupt ends the sessions that a drain waits for, as a shutdown would, and counts them. It does not block.
func (s *Server) Interrupt() int {
	s.drain.mu.Lock()
	defer s.drain.mu.Unlock()
	for _, one := range s.drain.open {
		one.cut(errDrainTimeout)
	}
	return len(s.drain.open)
}

// drainable runs a session so that a drain can end it, or refuses it during one.
func (s *session) drainable(ctx context.Context, serve func(context.Context) error) error {
	ctx, cut := context.WithCancelCause(ctx)
	defer cut(nil)
	if e := s.enlist(ctx, cut); e != nil {
		s.srv.count.rejected.Add(1)
		tell(s.client, e)
		return errGone
	}
	defer s.srv.drain.forget(s)
	return serve(ctx)
}

func (s *session) enlist(ctx context.Context, cut context.CancelCauseFunc) *mtm.Error {
	d := &s.srv.drain
	if d.strict.Load() && !d.on.Load() && s.profile.replicated() && s.profile.admin == adminNone {
		if e := asErrorOrNil(s.srv.conf.Commits.Admit(ctx, false)); e != nil {
			return e
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	// A forwarded client was accepted just before the drain began. A refusal would make it give up the node that it dialed,
	// so it logs in, and is ended like the sessions before it.
	_, forwarded := s.client.(*Forwarded)
	if d.on.Load() && !forwarded && (s.profile.admin == adminNone || !s.profile.replicated()) {
		return errDraining
	}
	if s.profile.mode != modePhysical {
		if d.open == nil {
			d.open = map[*session]*drainee{}
		}
		d.open[s] = &drainee{cut: cut, endIfIdle: func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.wakeIfDrained()
		}}
	}
	return nil
}

func (d *drainer) forget(s *session) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.open, s)
}

// watchStream has a drain end a session whose messages are only passed on. owed is how many ReadyForQuery its server owes.
func (s *session) watchStream(owed int) *watchedClient {
	d := &s.srv.drain
	w := &watchedClient{Conn: s.client, draining: d.on.Load, owed: owed, status: 'I'}
	d.mu.Lock()
	defer d.mu.Unlock()
	if one := d.open[s]; one != nil {
		one.endIfIdle = func() { s.srv.background(w.endIfIdle) }
		if d.on.Load() {
			one.endIfIdle()
		}
	}
	return w
}

// drained reports whether the session is to end now. mu is held, by the client's goroutine or while that waits for the client.
func (s *session) drained() bool {
	return s.srv.drain.on.Load() && s.profile.admin != adminVerified && s.tx.status == 'I' && s.queue.idle() && !s.unit.repeat &&
		!s.ext.open && len(s.ext.metas) == 0
}

// wakeIfDrained interrupts the client's goroutine if it waits for the client, and the session is to end; mu is held.
func (s *session) wakeIfDrained() {
	if s.wakeup.state == readBlocked && s.drained() {
		s.wake()
	}
}

// dismissIfDrained ends the session if a drain finds it between two transactions. What the client has sent ahead does not run.
func (s *session) dismissIfDrained(ctx context.Context) error {
	if !s.srv.drain.on.Load() || s.ext.open || len(s.ext.metas) > 0 {
		return nil
	}
	if err := s.settle(ctx); err != nil {
		return err
	}
	s.mu.Lock()
	drained := s.drained()
	s.mu.Unlock()
	if !drained {
		return nil
	}
	return s.dismiss(errDrained)
}

// beginsWork reports whether a message of that type can begin a transaction.
func beginsWork(typ byte) bool {
	switch typ {
	case 'Q', 'F', 'P', 'B', 'D', 'E', 'C':
		return true
	}
	return false
}
