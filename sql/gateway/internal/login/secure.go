package login

import (
	"context"
	"crypto/tls"
	"errors"
	"net"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/sql/gateway/hba"
	"mtm/sql/gateway/internal/own"
)

// This file applies what PostgreSQL demands of its own clients' TLS to the clients of the gateway.

var errServerHangs = errors.New("PostgreSQL answers no login")

// secure fills in a.access.TLS, once. It waits only briefly for PostgreSQL if its last settings are known.
func (a *Login) secure() {
	ask := a.access.Secure
	if ask == nil {
		return
	}
	a.access.Secure = nil
	a.access.TLS = ask(func(query hba.Query) error {
		if a.gate.Hangs() {
			return errServerHangs
		}
		if !a.access.ServerKnown {
			return a.gate.Own.Use(context.Background(), query)
		}
		_, err := own.LookUp(a.gate.Own, func(ctx context.Context, conn *pgx.Conn) (struct{}, error) { return struct{}{}, query(ctx, conn) })
		return err
	})
}

// aeadSuites are the cipher suites of TLS 1.2 with forward secrecy and authenticated encryption. All those of TLS 1.3 have both.
var aeadSuites = []uint16{
	tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
	tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
}

func serverConfig(t hba.TLS) *tls.Config {
	conf := &tls.Config{
		MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{*t.Certificate}, ClientCAs: t.ClientCAs,
		SessionTicketsDisabled: true, // as in PostgreSQL: a resumed session would outlive a reload of the certificates
	}
	if t.OnlyTLS13 {
		conf.MinVersion = tls.VersionTLS13
	}
	if t.OnlyAEAD {
		conf.CipherSuites = aeadSuites
	}
	if t.ClientCAs != nil {
		conf.ClientAuth = tls.RequestClientCert // the handshake only collects the client's certificate; checkRules verifies it later
	}
	return conf
}

// checkEncryption refuses a client whose connection PostgreSQL would not accept as its own. It runs when PostgreSQL has been reached, so
// that a client is told first if that is down.
func (a *Login) checkEncryption(ctx context.Context) *mtm.Error {
	switch {
	case a.access.Stale != nil && (!a.access.ServerKnown || a.verified != nil && a.access.Revocation != nil): // a certificate may have been revoked since
		return a.gate.cannotLookUp("PostgreSQL's settings for TLS", a.access.Stale)
	case a.Client.TLS != nil && a.access.OnlyTLS13 && a.Client.TLS.Version < tls.VersionTLS13: // another node has done the handshake
		return a.refusal("connection requires TLS 1.3, as ssl_min_protocol_version says", nil)
	case a.Client.TLS != nil || a.access.Rules != nil || !a.access.ServerHasTLS:
		return nil
	}
	addresses := []string{a.Client.Addr.Addr().Unmap().WithZone("").String()}
	if from := localAddress(a.Backend); from != "" && from != addresses[0] {
		addresses = append(addresses, from)
	}
	for _, address := range addresses {
		if needed, err := a.gate.onlyWithTLS(ctx, a.who, address); err != nil {
			return a.gate.cannotLookUp("the rules of pg_hba.conf", err)
		} else if needed {
			e := a.refusal("pg_hba.conf requires TLS for "+a.describe(), nil)
			e.Hint = "Connect with sslmode=require. Or give the gateway rules of its own, in hba_file."
			return e
		}
	}
	return nil
}

// localAddress is the address from which PostgreSQL sees conn come. It is empty for a Unix socket.
func localAddress(conn net.Conn) string {
	if tcp, ok := conn.LocalAddr().(*net.TCPAddr); ok {
		return tcp.IP.String()
	}
	return ""
}
