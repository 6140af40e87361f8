package movein

import (
	"net/netip"

	"mtm/sql/schema"
)

// beforeClosing is anybody, for a rule that was about all roles until package ownport narrowed it.
var beforeClosing = Role{Name: anybody.Name, Groups: []string{schema.DirectRole}}

// OnlyBesideGateway reports whether the rule is for none but those whom PostgreSQL cannot tell from the gateway: the connections by the socket,
// and those from the gateway's machine if mtmd uses TCP.
func (s Server) OnlyBesideGateway(r Rule) bool {
	if r.Type == "local" {
		return true
	}
	network, isNetwork := r.network()
	if !isNetwork {
		return s.From.IsLoopback() && (r.Address == "localhost" || r.Address == "samehost")
	}
	loopback := network.Addr().IsLoopback() && (network.IsSingleIP() || network.Addr().Is4() && network.Bits() >= 8)
	return s.From.IsLoopback() && loopback || network == netip.PrefixFrom(s.From, s.From.BitLen())
}

// MayAdmitGateway reports whether a rule for TCP may be the one by which the gateway's clients log in.
func (s Server) MayAdmitGateway(r Rule) bool {
	network, isNetwork := r.network()
	return s.From.IsValid() && (!isNetwork || network.Contains(s.From))
}
