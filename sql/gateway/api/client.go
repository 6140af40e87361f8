package api

import (
	"crypto/x509"
	"net/netip"

	"mtm/internal/mtm"
	"mtm/sql/gateway/hba"
)

// Client describes a client's connection, as the gateway that the client connected to sees it.
type Client struct {
	Addr netip.AddrPort
	TLS  *ClientTLS // nil: not encrypted

	// Via, Method and Trusted are set only for a client that another gateway relays.
	Via    mtm.NodeID // the node of the relaying gateway
	Method hba.Method // the method that the relaying gateway's hba rule demands; empty if it has no rules
	// Trusted is set if the relaying gateway would admit the client without a password. The leader admits a client without one only if
	// both nodes would.
	Trusted bool
}

// ClientTLS is the state of a client's TLS connection.
type ClientTLS struct {
	Version, Cipher uint16              // the negotiated TLS version and cipher suite, as constants of crypto/tls
	Binding         []byte              // the SCRAM channel binding of the gateway's certificate; nil if none is offered
	Certificates    []*x509.Certificate // the chain that the client sent, its own certificate first; not verified
}

// ClusterDefaults are the cluster-wide values of settings, for sessions in which neither the server, the database, the role nor the client sets
// them. An empty string means that the cluster has no default.
type ClusterDefaults struct {
	Route        string // the default of mtm.route: whether sessions run on the "local" node or on the "leader"
	SequenceMode string // the default of mtm.sequence_mode: how the nodes share the values of a new sequence
}
