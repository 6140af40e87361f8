package hba

import (
	"crypto/tls"
	"crypto/x509"
	"net/netip"
	"time"
)

// Access says who may connect, and how. A connection keeps the Access with which it began. With the zero value, only the gateway's Config and
// PostgreSQL decide.
type Access struct {
	Rules        Rules            // checked before the gateway contacts PostgreSQL for a client; nil if there are no rules
	Certificate  *tls.Certificate // the gateway's TLS certificate; if nil, Config.TLS applies
	ClientCAs    *x509.CertPool   // the authorities that sign client certificates; if nil, no certificate is valid
	ClientCAsEnd time.Time        // when the last of the ClientCAs expires
	// ChannelBinding makes the gateway offer SCRAM channel binding to Certificate. Clients then use it by default, and fail behind a proxy that
	// presents another certificate.
	ChannelBinding bool
	// BackendTLS is used, if Config.BackendTLS is nil, for the logins that PostgreSQL's pg_hba.conf refuses without TLS.
	BackendTLS *tls.Config
	// Proxies are the addresses of load balancers. Each of their connections must begin with a PROXY protocol header, which names the client.
	Proxies []netip.Prefix

	// MaxClients limits the connections that have sent their startup packet. Operators have OperatorSlots more. 0 means no limit.
	MaxClients int
	// MaxPending limits the connections that are not authenticated yet. 0 means no limit.
	MaxPending int
	// StartupTimeout limits the time of a login. If it is 0, Config.StartupTimeout applies.
	StartupTimeout time.Duration
}
