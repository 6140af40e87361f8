package gateway

import (
	"context"
	"fmt"
	"net"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/login"
)

// A session whose mtm.route is leader is served by the leader's gateway. The gateway that the client dialed ends TLS, reads the startup
// packet, and then only relays bytes. The leader's PostgreSQL authenticates the client.

// Router finds the leader, the node that is elected to run all sessions with mtm.route = leader, and relays such sessions to that node's gateway.
type Router interface {
	// Route waits, for a bounded time, until a node is elected to run the sessions with mtm.route = leader and accepts one more. It returns the means
	// to relay the client there.
	Route(ctx context.Context) (Route, *mtm.Error)
	// Cancel passes a cancel request on to the other nodes, and returns when they have handled it.
	Cancel(packet []byte)
	// Forwarded accepts the connections that other gateways relay. Each is a *Forwarded. The Server closes the listener.
	Forwarded() net.Listener
}

// Route connects one session to the leader's gateway.
type Route struct {
	// Term ends when the node that runs this session ceases to be the elected leader. The session must then end, because all sessions with mtm.route
	// = leader have to run on one node.
	Term context.Context
	// Relay passes the client's connection through to the leader, the node that runs all routed sessions, until the session ends. It first sends that
	// node the client's startup packet, which has already been read, and about, the client's address and TLS state. Relay is nil if this node is the
	// leader.
	Relay func(ctx context.Context, client net.Conn, packet []byte, about api.Client)
	// Done is called when the session has ended.
	Done func()
}

// Forwarded is the connection of a client of another gateway.
type Forwarded struct {
	*net.UnixConn
	Client api.Client
	// Route.Term ends when this node ceases to be the elected leader. The relayed client's session must then end, because it has to run on the
	// leader. Route.Relay is nil, because the session is not passed on again.
	Route Route
}

// RemoteAddr implements net.Conn.
func (f *Forwarded) RemoteAddr() net.Addr { return forwardedAddr(f.Client) }

// forwardedAddr names a relayed client in the log.
type forwardedAddr api.Client

func (forwardedAddr) Network() string  { return "forwarded" }
func (a forwardedAddr) String() string { return fmt.Sprintf("%v via node %d", a.Addr, a.Via) }

// Close implements net.Conn.
func (f *Forwarded) Close() error {
	defer f.Route.Done()
	return f.UnixConn.Close()
}

// ErrLeaderChanged ends the sessions that were routed to the leader, when another node becomes the leader. It is the cause of a Route's Term ending.
var ErrLeaderChanged = &mtm.Error{Code: mtm.CodeAdminShutdown, Msg: "terminating connection because the leader has changed", Hint: "Connect again."}

// relayed returns the description of the client that the relaying gateway has sent, or nil if the client connected to this gateway directly.
func relayed(conn net.Conn) *api.Client {
	f, ok := conn.(*Forwarded)
	if !ok {
		return nil
	}
	return &f.Client
}

// routeOf decides on which node a session is served. The zero Route means this node, whichever node is the leader.
func (s *Server) routeOf(ctx context.Context, l *login.Login) (Route, *mtm.Error) {
	if f, ok := l.Conn.(*Forwarded); ok {
		return Route{Term: f.Route.Term}, nil // a relayed session is never relayed a second time
	}
	if l.ClaimsAdmin {
		return Route{}, nil
	}
	if leader, e := l.WantsLeader(); !leader {
		return Route{}, e
	}
	return s.conf.Router.Route(ctx)
}
