package login

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	"mtm/sql/gateway/api"
)

// offersTLS reports whether the client may begin a TLS handshake now.
func (a *Login) offersTLS() bool {
	return (a.access.Secure != nil || a.access.Certificate != nil) && a.Client.TLS == nil && a.Client.Via == 0
}

// handshake performs the TLS handshake with the client. direct means that the client began TLS without an SSLRequest.
func (a *Login) handshake(ctx context.Context, conn net.Conn, direct bool) error {
	a.secure()
	if a.access.Certificate == nil {
		return errors.New("TLS handshake: the gateway has no certificate")
	}
	conf := serverConfig(a.access.TLS)
	conf.NextProtos = []string{alpn}
	secure := tls.Server(conn, conf)
	if err := secure.HandshakeContext(ctx); err != nil {
		return fmt.Errorf("TLS handshake: %w", err)
	}
	state := secure.ConnectionState()
	if direct && state.NegotiatedProtocol != alpn {
		return fmt.Errorf("direct TLS without ALPN protocol %q", alpn)
	}
	a.Client.TLS = &api.ClientTLS{Version: state.Version, Cipher: state.CipherSuite, Certificates: state.PeerCertificates}
	if a.access.ChannelBinding {
		a.Client.TLS.Binding = channelBinding(a.access.Certificate)
	}
	a.Conn = secure
	return nil
}
