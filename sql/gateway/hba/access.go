package hba

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net/netip"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/network/cert"
)

// Access says who may connect, and how. A connection keeps the Access with which it began.
type Access struct {
	Rules Rules // checked before the gateway contacts PostgreSQL for a client; nil if there are no rules
	TLS
	// Secure, unless nil, returns what replaces TLS. It is called at most once, and may ask PostgreSQL through use.
	Secure func(use func(Query) error) TLS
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
	// StartupTimeout limits the time of a login.
	StartupTimeout time.Duration
}

// Query reads on a superuser's connection to PostgreSQL.
type Query func(context.Context, *pgx.Conn) error

// TLS is what the gateway shows to its clients, and demands of their connections.
type TLS struct {
	Certificate *tls.Certificate // the gateway's; if nil, TLS is declined
	ClientCAs   *x509.CertPool   // the authorities that sign client certificates; if nil, no certificate is valid

	// The fields below follow PostgreSQL's settings, if ServerKnown.
	ServerKnown  bool
	Stale        error            // why PostgreSQL could not be asked this time; the fields then have what it said last
	ServerHasTLS bool             // ssl = on
	Revocation   *cert.Revocation // ssl_crl_file and ssl_crl_dir; nil if neither is set
	OnlyTLS13    bool             // ssl_min_protocol_version
	OnlyAEAD     bool             // ssl_ciphers is not the default; only OpenSSL can read it, so the gateway keeps to its strongest
}
