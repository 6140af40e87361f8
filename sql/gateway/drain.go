package gateway

import (
	"context"
	"sync"
	"sync/atomic"

	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/relay"
	"mtm/sql/gateway/internal/wire"

	"mtm"
)

// While a Server drains it refuses new sessions, and ends each open one between two transactions. A statement that is answered with
// relay.ErrDrained has not run. Operators' sessions (mtm_admin) and open physical replication connections stay. A logical stream ends at once.

// errDraining comes before authentication, and has the SQLSTATE on which libpq tries its next host.
var errDraining = &mtm.Error{
	Code: mtm.CodeCannotConnect, Msg: "multimaster node is not accepting connections: it is drained for maintenance", Hint: "Connect to another node.",
}

// drainer knows the sessions that a drain waits for.
type drainer struct {
	on     atomic.Bool // changes under mu
	strict atomic.Bool // see RefuseUnlessOnline

	mu   sync.Mutex // taken before a session's locks
	open map[*login.Login]*drainee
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
		one.cut(errShutDown)
	}
	return len(s.drain.open)
}

// enlist lets a drain end the session of l, or refuses that during one.
func (s *Server) enlist(ctx context.Context, l *login.Login, cut context.CancelCauseFunc) *mtm.Error {
	d := &s.drain
	if (d.strict.Load() || l.Logical) && !d.on.Load() && l.Mode == login.Replicated && !l.ClaimsAdmin {
		if e := wire.AsError(s.conf.Commits.Admit(ctx, false)); e != nil {
			return e
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	// A forwarded client was accepted just before the drain began. A refusal would make it give up the node that it dialed,
	// so it logs in, and is ended like the sessions before it.
	if d.on.Load() && !l.Forwarded && (!l.ClaimsAdmin || l.Mode != login.Replicated) {
		return errDraining
	}
	if d.open == nil {
		d.open = map[*login.Login]*drainee{}
	}
	if l.Mode != login.Physical {
		d.open[l] = &drainee{cut: cut, endIfIdle: func() {}}
	}
	return nil
}

func (d *drainer) forget(l *login.Login) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.open, l)
}

// onDrain says how a drain ends the session of l, now that it is open.
func (d *drainer) onDrain(l *login.Login, endIfIdle func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if one := d.open[l]; one != nil {
		if one.endIfIdle = endIfIdle; d.on.Load() {
			endIfIdle()
		}
	}
}

// watchRelayed has a drain end a session whose messages are only passed on. owed is how many ReadyForQuery its server owes.
func (s *Server) watchRelayed(l *login.Login, owed int) *relay.Client {
	client := relay.Watch(l.Conn, s.drain.on.Load, owed)
	s.drain.onDrain(l, func() { s.background(client.EndIfIdle) })
	return client
}
