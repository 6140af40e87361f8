package gateway

import (
	"context"
	"errors"
	"fmt"
	"net"

	"mtm/internal/mtm"
	"mtm/internal/process/contain"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/relay"
	"mtm/sql/gateway/internal/wire"
)

// open is the Server's record of a logged-in session, by which cancel requests and lock conflicts find the session from its process ID.
type open struct {
	login *login.Login
	// driver is nil for a replication connection, and for a session of a database that is not replicated.
	driver *driver
}

// connection serves one client from its first byte to its last.
func (s *Server) connection(ctx context.Context, conn net.Conn) {
	s.welcome(ctx, s.gate.Arrive(conn, relayed(conn)))
}

// leaderConnection is connection for a client of an address in Config.LeaderListen.
func (s *Server) leaderConnection(ctx context.Context, conn net.Conn) {
	l := s.gate.Arrive(conn, nil)
	l.AtLeaderPort = true
	s.welcome(ctx, l)
}

// welcome reads the startup packet of a client that has arrived, serves the client, and closes its connection.
func (s *Server) welcome(ctx context.Context, l *login.Login) {
	defer l.Close()
	conn := l.Conn
	more, err := l.Greet(ctx)
	client := l.Client.Addr.String() // the address may come from a load balancer's PROXY header
	if l.Forwarded {
		client = conn.RemoteAddr().String()
	}
	log := s.conf.Log.With(keyClient, client)
	if err != nil {
		s.count.rejected.Add(1)
		log.Info("client connection failed during startup", keyError, l.Cause(err))
	}
	if !more {
		return
	}
	if err := l.Cause(s.route(ctx, l)); err != nil && !errors.Is(err, wire.ErrLeft) {
		log.Info("session ended", keyError, err)
	}
}

// refuse sends the client the error e that denies it a session, and returns the error for the log.
func (s *Server) refuse(l *login.Login, e *mtm.Error) error {
	s.count.rejected.Add(1)
	if login.Tell(l.Conn, e); e.Err != nil {
		return fmt.Errorf("%s: %w", e.Msg, e.Err)
	}
	return e
}

// route admits a client that has sent its startup packet, and then serves it on this node or relays it to the leader.
func (s *Server) route(ctx context.Context, l *login.Login) error {
	found := s.findDatabase(l)
	if e := l.Admit(ctx); e != nil {
		return s.refuse(l, e)
	}
	ctx, cut := context.WithCancelCause(ctx)
	defer cut(nil)
	if e := s.enlist(ctx, l, cut); e != nil {
		_ = s.refuse(l, e)
		return nil
	}
	defer s.drain.forget(l)
	route, e := s.routeOf(ctx, l)
	if e != nil {
		return s.refuse(l, e)
	}
	if route.Term != nil && route.Done != nil {
		defer route.Done()
	}
	if route.Term != nil && route.Relay != nil {
		packet, about := l.HandOver()
		route.Relay(ctx, s.watchRelayed(l, 1), packet, about)
		return nil
	}
	if route.Term != nil {
		defer context.AfterFunc(route.Term, func() { cut(ErrLeaderChanged) })()
	}
	return s.serve(ctx, l, found(), route.Term != nil)
}

// serve opens the session in this node's PostgreSQL, and runs it. The session is registered before the client gets its first ReadyForQuery.
// routed says that this node serves it as the leader.
func (s *Server) serve(ctx context.Context, l *login.Login, found *Database, routed bool) error {
	if e := s.refuseQuarantined(l, found, routed); e != nil {
		_ = s.refuse(l, e) // the node's status says it, and a pool would fill the log
		return nil
	}
	if err := s.authenticate(ctx, l); err != nil {
		s.count.rejected.Add(1)
		return err
	}
	db, leave, e := s.enter(ctx, l, found)
	if e != nil {
		return s.refuse(l, e)
	}
	defer leave()
	o := &open{login: l}
	if l.Mode == login.Replicated && !l.Logical {
		o.driver = newDriver(ctx, s, db, l)
		o.driver.routed = routed
		var cause error
		contain.Critical(func() { cause = s.drive(o) }) // the driver contains panics by itself, where it can
		return cause
	}
	defer s.register(o)()
	_ = l.Open() // if the client has gone, the next read says so
	switch {
	case l.Logical:
		s.serveLogical(ctx, l, s.admitTo(db, routed))
	case l.Mode == login.Physical:
		relay.Bytes(ctx, l)
	default:
		relay.Messages(ctx, s.conf.Node, l, s.watchRelayed(l, 0), s.protected(ctx), s.conf.Excluded)
	}
	return nil
}

// drive is the rest of serve for a session with a driver.
func (s *Server) drive(o *open) error {
	o.driver.mu.Lock() // no input may have an effect before the client has its ReadyForQuery
	defer s.register(o)()
	_ = o.login.Open() // if the client has gone, the next read says so
	o.driver.mu.Unlock()
	s.drain.onDrain(o.login, o.driver.tick)
	if s.drain.drawsEnded.Load() {
		o.driver.endDraws(endAllDraws)
	}
	return o.driver.run()
}

// register adds o to the Server's open sessions, under the ID of its PostgreSQL process.
func (s *Server) register(o *open) (unregister func()) {
	pid := o.login.Key.PID
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sessions[pid] = o
	s.count.sessions.Add(1)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.count.sessions.Add(-1); s.sessions[pid] == o {
			delete(s.sessions, pid)
		}
	}
}
