package login

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"

	"mtm"
	"mtm/sql/gateway/hba"
)

// Client describes a client's connection, as the gateway that the client connected to sees it. gateway.Client documents the fields.
type Client struct {
	Addr    netip.AddrPort
	TLS     *ClientTLS
	Via     mtm.NodeID
	Method  hba.Method
	Trusted bool
}

// ClientTLS is the state of a client's TLS connection.
type ClientTLS struct {
	Version, Cipher uint16              // the negotiated TLS version and cipher suite, as constants of crypto/tls
	Binding         []byte              // the SCRAM channel binding of the gateway's certificate; nil if none is offered
	Certificates    []*x509.Certificate // the chain that the client sent, its own certificate first; not verified
}

// offersTLS reports whether the client may begin a TLS handshake now.
func (a *Login) offersTLS() bool {
	return (a.access.Certificate != nil || a.gate.TLS != nil) && a.Client.TLS == nil && a.Client.Via == 0
}

// handshake performs the TLS handshake with the client. direct means that the client began TLS without an SSLRequest.
func (a *Login) handshake(ctx context.Context, conn net.Conn, direct bool) error {
	conf := a.gate.TLS.Clone()
	if a.access.Certificate == nil {
		conf.NextProtos = []string{alpn}
	} else {
		conf = &tls.Config{
			MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{*a.access.Certificate}, NextProtos: []string{alpn},
			SessionTicketsDisabled: true, // as in PostgreSQL: a resumed session would outlive a reload of the certificates
		}
		if conf.ClientCAs = a.access.ClientCAs; conf.ClientCAs != nil {
			conf.ClientAuth = tls.RequestClientCert // the handshake only collects the client's certificate; checkRules verifies it later
		}
	}
	secure := tls.Server(conn, conf)
	if err := secure.HandshakeContext(ctx); err != nil {
		return fmt.Errorf("TLS handshake: %w", err)
	}
	state := secure.ConnectionState()
	if direct && state.NegotiatedProtocol != alpn {
		return fmt.Errorf("direct TLS without ALPN protocol %q", alpn)
	}
	a.Client.TLS = &ClientTLS{Version: state.Version, Cipher: state.CipherSuite, Certificates: state.PeerCertificates}
	if a.access.ChannelBinding {
		a.Client.TLS.Binding = channelBinding(a.access.Certificate)
	}
	a.Conn = secure
	return nil
}
