package gateway

import (
	"context"
	"sync"
	"sync/atomic"

	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/relay"
	"mtm/sql/gateway/internal/wire"

	"mtm/internal/mtm"
)

// While a Server drains it refuses new sessions, and ends each open one between two transactions. A statement that is answered with
// relay.ErrDrained has not run. Operators' sessions (mtm_admin) and open physical replication connections stay. A logical stream ends at once.

// errDraining refuses a new client of a drained node. It is sent before authentication, with the SQLSTATE on which libpq tries its next host.
var errDraining = &mtm.Error{
	Code: mtm.CodeCannotConnect, Msg: "multimaster node is not accepting connections: it is drained for maintenance", Hint: "Connect to another node.",
}

// drainer tracks the open sessions that must end before the node is drained.
type drainer struct {
	on         atomic.Bool // the node is being drained; written under mu
	drawsEnded atomic.Bool // see EndDraws

	// mu guards open, the sessions that a drain must end. In the lock order, mu comes before the mutexes of any session.
	mu   sync.Mutex
	open map[*login.Login]*drainee
}

// drainee holds the functions by which a drain ends one session: between two transactions (endIfIdle), or at once (cut).
type drainee struct {
	// endIfIdle ends the session if it is between two transactions. It must not block.
	endIfIdle func()
	cut       context.CancelCauseFunc
}

// Drain begins (on) or ends a drain for maintenance, in which the gateway refuses new sessions and ends each open one between two
// transactions. Drain does not block.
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

// Undrained counts the sessions that a drain waits for.
func (s *Server) Undrained() int {
	s.drain.mu.Lock()
	defer s.drain.mu.Unlock()
	return len(s.drain.open)
}

// Interrupt ends the sessions that a drain still waits for, as a shutdown would, and returns their number. It does not block.
func (s *Server) Interrupt() int {
	s.drain.mu.Lock()
	defer s.drain.mu.Unlock()
	for _, one := range s.drain.open {
		one.cut(errShutDown)
	}
	return len(s.drain.open)
}

// enlist registers the session of l, so that a drain can end it. It refuses the login if the node is being drained, or would refuse a read.
// A node without a cluster admits the session that is to create one.
func (s *Server) enlist(ctx context.Context, l *login.Login, cut context.CancelCauseFunc) *mtm.Error {
	d := &s.drain
	if !d.on.Load() && l.Mode == login.Replicated && !l.ClaimsAdmin && (l.Logical || !s.conf.Founder.Clusterless()) {
		if e := wire.AsError(s.conf.Commits.Admit(ctx, false)); e != nil {
			return e
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	// A draining node refuses new clients, except one that another node's gateway has relayed here just before the drain began. A refusal would make
	// that client give up the other node, so it logs in, and is disconnected between two transactions like any open session.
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

// onDrain sets the function by which a drain ends the open session of l between two transactions. During a drain it calls the function at once.
func (d *drainer) onDrain(l *login.Login, endIfIdle func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if one := d.open[l]; one != nil {
		if one.endIfIdle = endIfIdle; d.on.Load() {
			endIfIdle()
		}
	}
}

// watchRelayed wraps the connection of a session whose messages are only relayed, so that a drain can end the session between two transactions.
// owed is how many ReadyForQuery messages the server has yet to send.
func (s *Server) watchRelayed(l *login.Login, owed int) *relay.Client {
	client := relay.Watch(l.Conn, s.drain.on.Load, owed)
	s.drain.onDrain(l, func() { s.background(client.EndIfIdle) })
	return client
}
