package gateway

import (
	"context"
	"fmt"
	"net"
	"strings"
	"time"

	"mtm"
)

// A session whose mtm.route is leader is served by the leader's gateway. The gateway that the client dialed ends TLS, reads the startup
// packet, and then only relays bytes. The leader's PostgreSQL authenticates the client.

const settingRoute setting = "mtm.route"

// Router finds the leader, and connects this gateway to the leader's.
type Router interface {
	// Route waits, for a bounded time, until there is a leader that takes a session.
	Route(ctx context.Context) (Route, *mtm.Error)
	// Cancel passes a cancel request on to the leader, if that is another node, and returns when it was handled.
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

// route decides where a session with these settings is served. The zero Route: here, whoever is the leader.
func (s *session) route(ctx context.Context, values settings) (Route, *mtm.Error) {
	if f, ok := s.client.(*Forwarded); ok {
		return Route{Term: f.Route.Term}, nil // never relayed again
	}
	if s.srv.conf.Router == nil || s.profile.admin != adminNone {
		return Route{}, nil
	}
	switch value := values[settingRoute]; strings.ToLower(value) {
	case "", "local":
		return Route{}, nil
	case "leader":
		return s.srv.conf.Router.Route(ctx)
	default:
		return Route{}, &mtm.Error{
			Code: "22023", Msg: fmt.Sprintf(`invalid value for parameter "mtm.route": %.64q`, value),
			Hint: `The values are "leader" and "local". To correct it, connect with options='-c mtm.route=local'.`,
		}
	}
}

// routed runs a session on its route. here serves it on this node.
func (s *session) routed(ctx context.Context, values settings, packet []byte, here func(context.Context) error) error {
	route, e := s.route(ctx, values)
	if e != nil {
		s.srv.count.rejected.Add(1)
		tell(s.client, e)
		return e
	}
	if route.Term == nil {
		return here(ctx)
	}
	if route.Done != nil {
		defer route.Done()
	}
	if route.Relay != nil {
		about := s.profile.arrival.client
		about.Method, about.Trusted = s.profile.arrival.method(), s.profile.unasked() == nil
		s.profile.arrival.ticket.settle() // it is pending on the leader now
		_ = s.back.Close()
		_ = s.client.SetDeadline(time.Time{}) // the leader bounds the startup
		route.Relay(ctx, s.watchStream(1), plainPacket(packet), about)
		return nil
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(route.Term, func() { cancel(ErrLeaderChanged) })()
	return here(ctx)
}

// cancelElsewhere passes on a cancel request that matches no session of this gateway.
func (s *Server) cancelElsewhere(client net.Conn, pid int32, secret []byte) {
	if _, forwarded := client.(*Forwarded); !forwarded && s.conf.Router != nil {
		s.conf.Router.Cancel(cancelRequest(pid, secret))
	}
}

// untrustedForward refuses a client without a password whom the gateway that it dialed would not admit so.
func (s *session) untrustedForward() *mtm.Error {
	if f, ok := s.client.(*Forwarded); !ok || f.Client.Trusted {
		return nil
	}
	return &mtm.Error{
		Code: mtm.CodeInvalidAuth, Msg: "PostgreSQL did not authenticate the client",
		Detail: "The session is routed to the leader, which asks for no password, but the node that the client connected to does not trust it.",
		Hint:   "Require a password (scram-sha-256) in pg_hba.conf on all nodes.",
	}
}
