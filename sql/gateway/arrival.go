package gateway

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"time"

	"mtm"
	"mtm/sql/gateway/hba"
)

// Client is what the gateway that a client dialed knows of its connection.
type Client struct {
	Addr netip.AddrPort
	TLS  *ClientTLS // nil: not encrypted

	// These are set only for a client that another gateway relays.
	Via     mtm.NodeID // that gateway's node
	Method  hba.Method // what its rule demands; empty: it has no rules
	Trusted bool       // it would admit the client without a password; this gateway must too
}

// ClientTLS is the state of a client's TLS connection.
type ClientTLS struct {
	Version, Cipher uint16              // as in crypto/tls
	Binding         []byte              // for SCRAM, of the certificate that the client was shown; nil: none is offered
	Certificates    []*x509.Certificate // as the client sent them, its own first; not verified
}

// arrival is one connection on its way to a session. It belongs to the connection's goroutine, and is fixed once the session is open.
type arrival struct {
	access   Access
	deadline time.Time // for all that precedes the first statement
	ticket   *ticket
	client   Client
	who      login
	verified *x509.Certificate // the client's; nil: it sent no valid one
	rule     *hba.Rule         // that admitted it; nil: there are no rules
}

// arrive begins a connection. The caller releases the ticket at its end.
func (s *Server) arrive(conn net.Conn) *arrival {
	a := &arrival{access: s.currentAccess()}
	a.deadline = time.Now().Add(a.access.StartupTimeout)
	if f, ok := conn.(*Forwarded); ok {
		a.client = f.Client
	} else if tcp, ok := conn.RemoteAddr().(*net.TCPAddr); ok {
		a.client.Addr = netip.AddrPortFrom(tcp.AddrPort().Addr().Unmap().WithZone(""), tcp.AddrPort().Port())
	}
	a.ticket = s.limits.enter(conn, a.client.Addr.Addr(), a.access.MaxPending)
	return a
}

// letIn checks the rules and the limit for a client that has sent its startup packet, and tells it if it is refused.
func (s *Server) letIn(ctx context.Context, a *arrival, client net.Conn, st *startup) error {
	e := s.checkRules(ctx, a)
	if e == nil && a.ticket.takeSlot(a.access.MaxClients, st.get("application_name") == adminName) == noSlot {
		e = errTooManyClients
	}
	if e == nil {
		return nil
	}
	s.count.rejected.Add(1)
	tell(client, e)
	if e.Err != nil {
		return fmt.Errorf("%s: %w", e.Msg, e.Err)
	}
	return e
}

// cause is why the connection ended with err, for the log.
func (a *arrival) cause(err error) error {
	if _, displaced := a.ticket.state(); displaced {
		return errDisplaced
	}
	return err
}

// offersTLS reports whether the client may begin a TLS handshake now.
func (s *Server) offersTLS(a *arrival) bool {
	return (a.access.Certificate != nil || s.tls != nil) && a.client.TLS == nil && a.client.Via == 0
}

// handshake begins TLS. direct: the client did not ask first.
func (s *Server) handshake(ctx context.Context, a *arrival, conn net.Conn, direct bool) (net.Conn, error) {
	conf := s.tls
	if a.access.Certificate != nil {
		conf = &tls.Config{
			MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{*a.access.Certificate}, NextProtos: []string{alpn},
			SessionTicketsDisabled: true, // as in PostgreSQL: a resumed session would outlive a reload of the certificates
		}
		if conf.ClientCAs = a.access.ClientCAs; conf.ClientCAs != nil {
			conf.ClientAuth = tls.RequestClientCert // checkRules verifies it
		}
	}
	secure := tls.Server(conn, conf)
	if err := secure.HandshakeContext(ctx); err != nil {
		return nil, fmt.Errorf("TLS handshake: %w", err)
	}
	state := secure.ConnectionState()
	if direct && state.NegotiatedProtocol != alpn {
		return nil, fmt.Errorf("direct TLS without ALPN protocol %q", alpn)
	}
	a.client.TLS = &ClientTLS{Version: state.Version, Cipher: state.CipherSuite, Certificates: state.PeerCertificates}
	if a.access.ChannelBinding {
		a.client.TLS.Binding = channelBinding(a.access.Certificate)
	}
	return secure, nil
}

// OpenSession describes a session that this gateway serves.
type OpenSession struct {
	PID      int32 // of its PostgreSQL process
	Client   Client
	Subject  string // of the client's certificate; empty: it sent no valid one
	RuleLine int    // of the rule that admitted it; 0: there were no rules
}

// Sessions lists the open sessions, of all databases, in no order. Those that are relayed to the leader are listed there.
func (s *Server) Sessions() []OpenSession {
	s.mu.Lock()
	arrivals := make(map[int32]*arrival, len(s.sessions))
	for pid, sess := range s.sessions {
		arrivals[pid] = sess.profile.arrival
	}
	s.mu.Unlock()
	list := make([]OpenSession, 0, len(arrivals))
	for pid, a := range arrivals {
		open := OpenSession{PID: pid, Client: a.client}
		if a.verified != nil {
			open.Subject = a.verified.Subject.String()
		}
		if a.rule != nil {
			open.RuleLine = a.rule.Line
		}
		list = append(list, open)
	}
	return list
}
