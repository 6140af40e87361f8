package hba

import (
	"crypto/tls"
	"crypto/x509"
	"net/netip"
	"time"
)

// Access says who may connect, and how. A connection keeps the Access with which it began. The zero value leaves all to the gateway's
// Config and to PostgreSQL.
type Access struct {
	Rules        Rules            // checked before PostgreSQL hears of a client; nil: none are
	Certificate  *tls.Certificate // shown to clients; nil: Config.TLS applies
	ClientCAs    *x509.CertPool   // the authorities of clients' certificates; nil: no certificate is valid
	ClientCAsEnd time.Time        // when the last of them expires
	// ChannelBinding offers SCRAM's channel binding to Certificate. Clients then use it unasked, and fail behind a proxy that shows them another.
	ChannelBinding bool
	// BackendTLS is used, without Config.BackendTLS, for the logins that PostgreSQL's pg_hba.conf refuses without TLS.
	BackendTLS *tls.Config
	// Proxies are the load balancers. Each of their connections must begin with a header of the PROXY protocol, which names the client.
	Proxies []netip.Prefix

	MaxClients     int           // connections past their startup packet; operators have OperatorSlots more. 0: no limit
	MaxPending     int           // connections that are not authenticated yet. 0: no limit
	StartupTimeout time.Duration // 0: Config.StartupTimeout
}
