package gateway

import (
	"context"
	"fmt"
	"net"
	"net/netip"

	"mtm"
	"mtm/sql/gateway/hba"
	"mtm/sql/gateway/internal/login"
)

// A session whose mtm.route is leader is served by the leader's gateway. The gateway that the client dialed ends TLS, reads the startup
// packet, and then only relays bytes. The leader's PostgreSQL authenticates the client.

// Client is what the gateway that a client dialed knows of its connection.
type Client struct {
	Addr netip.AddrPort
	TLS  *ClientTLS // nil: not encrypted

	// These are set only for a client that another gateway relays.
	Via     mtm.NodeID // that gateway's node
	Method  hba.Method // what its rule demands; empty: it has no rules
	Trusted bool       // it would admit the client without a password; this gateway must too
}

// ClientTLS is the state of a client's TLS connection: its Version and Cipher, its SCRAM Binding, and the client's Certificates, unverified.
type ClientTLS login.ClientTLS

func exportClient(c login.Client) Client {
	return Client{Addr: c.Addr, TLS: (*ClientTLS)(c.TLS), Via: c.Via, Method: c.Method, Trusted: c.Trusted}
}

// Router finds the leader, and connects this gateway to the leader's.
type Router interface {
	// Route waits, for a bounded time, until there is a leader that takes a session.
	Route(ctx context.Context) (Route, *mtm.Error)
	// Cancel passes a cancel request on to the other nodes, and returns when they have handled it.
	Cancel(packet []byte)
	// Forwarded accepts the connections that other gateways relay. Each is a *Forwarded. The Server closes the listener.
	Forwarded() net.Listener
}

// Route is the way of one session to the leader.
type Route struct {
	// Term ends when the session must end, because the leader changes.
	Term context.Context
	// Relay serves the client, whose first packet was read, until the session ends. The leader is told about it. nil: this node is the leader.
	Relay func(ctx context.Context, client net.Conn, packet []byte, about Client)
	// Done is called when the session has ended.
	Done func()
}

// Forwarded is the connection of a client of another gateway.
type Forwarded struct {
	*net.UnixConn
	Client Client
	Route  Route // its Relay is nil
}

// RemoteAddr implements net.Conn.
func (f *Forwarded) RemoteAddr() net.Addr { return forwardedAddr(f.Client) }

// forwardedAddr names a relayed client in the log.
type forwardedAddr Client

func (forwardedAddr) Network() string  { return "forwarded" }
func (a forwardedAddr) String() string { return fmt.Sprintf("%v via node %d", a.Addr, a.Via) }

// Close implements net.Conn.
func (f *Forwarded) Close() error {
	defer f.Route.Done()
	return f.UnixConn.Close()
}

// ErrLeaderChanged is the cause with which a Route's Term ends.
var ErrLeaderChanged = &mtm.Error{Code: mtm.CodeAdminShutdown, Msg: "terminating connection because the leader has changed", Hint: "Connect again."}

// relayed is what the gateway that relays conn knows of its client; nil: the client has dialed this one.
func relayed(conn net.Conn) *login.Client {
	f, ok := conn.(*Forwarded)
	if !ok {
		return nil
	}
	c := f.Client
	return &login.Client{Addr: c.Addr, TLS: (*login.ClientTLS)(c.TLS), Via: c.Via, Method: c.Method, Trusted: c.Trusted}
}

// routeOf decides where a session is served. The zero Route: here, whoever is the leader.
func (s *Server) routeOf(ctx context.Context, l *login.Login) (Route, *mtm.Error) {
	if f, ok := l.Conn.(*Forwarded); ok {
		return Route{Term: f.Route.Term}, nil // never relayed again
	}
	if s.conf.Router == nil || l.ClaimsAdmin {
		return Route{}, nil
	}
	if leader, e := l.WantsLeader(); !leader {
		return Route{}, e
	}
	return s.conf.Router.Route(ctx)
}
