package movein

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"mtm/sql/schema"
)

// Gateway is how a node's gateway is configured.
type Gateway struct {
	Listen   string // host:port
	HasRules bool   // hba_file is set
	Open     bool   // no rule keeps out a client that has a password
}

// The names of the findings.
const (
	CheckRules     = "gateway_rules"
	CheckMD5       = "md5_passwords"
	CheckDatabases = "other_databases"
)

// Findings lists what clients would find otherwise at the gateway than at the server. Each is a failed warning.
func (s Server) Findings(g Gateway) (found []schema.CheckResult) {
	add := func(name, detail, fix string) {
		found = append(found, schema.CheckResult{Name: name, Severity: schema.Warning, Detail: detail, Fix: fix})
	}
	if why := s.KeepsOut(g); why != "" {
		add(CheckRules, "hba_file is not set, so the gateway admits clients that PostgreSQL keeps out: "+why,
			"Run mtmctl setup on that machine, which derives the gateway's rules, name their file in hba_file, and reload mtmd. To admit all, use the rule \""+OpenRules[0]+"\".")
	}
	var locked []string
	for _, role := range s.MD5Roles {
		if s.backendMethod(role) == "scram-sha-256" {
			locked = append(locked, role.Name)
		}
	}
	if len(locked) > 0 {
		add(CheckMD5, "these roles have MD5 passwords, and cannot log in at the gateway: "+schema.ListNames(locked),
			"Use the method md5 on the gateway's line in pg_hba.conf, as mtmctl setup does. Or set their passwords again.")
	}
	if len(s.Databases) > 0 {
		add(CheckDatabases, "these databases are not replicated: "+schema.ListNames(s.Databases),
			"What clients write to them stays on one node, also through a gateway. Run mtmctl databases add, or init-cluster without --all-databases=false. "+
				"If it is intended, run mtmctl databases exclude.")
	}
	return found
}

// KeepsOut says why pg_hba.conf may refuse a client that gets in at the gateway. It is empty if there is none.
func (s Server) KeepsOut(g Gateway) string {
	if g.HasRules {
		return ""
	}
	for _, clients := range clientsOf(g.Listen) {
		if clients.Addr().IsLoopback() && s.From.IsLoopback() { // PostgreSQL sees them as they are
			continue
		}
		if why := s.restricts(clients); why != "" {
			return why
		}
	}
	return ""
}

// clientsOf gives the addresses from which clients can reach a listener.
func clientsOf(listen string) []netip.Prefix {
	host, _, _ := net.SplitHostPort(listen)
	if host == "localhost" {
		host = "127.0.0.1"
	}
	v4, v6 := netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0)
	switch address, err := netip.ParseAddr(host); {
	case err != nil || address.IsUnspecified():
		return []netip.Prefix{v4, v6}
	case address.IsLoopback():
		return []netip.Prefix{netip.PrefixFrom(address, address.BitLen())}
	case address.Is4():
		return []netip.Prefix{v4}
	}
	return []netip.Prefix{v6}
}

func (s Server) restricts(clients netip.Prefix) string {
	backend := s.backendMethod(anybody)
	for _, r := range s.Rules {
		network, isNetwork := r.network()
		if r.Type == "local" || r.Problem != "" || isNetwork && !network.Overlaps(clients) || slices.Equal(r.Databases, []string{"replication"}) {
			continue
		}
		asksMore := backend == "trust" && r.Method != "trust" || r.Method == "scram-sha-256" && backend != r.Method && len(s.MD5Roles) > 0
		if !r.asksForPassword() || asksMore {
			return fmt.Sprintf("%s, line %d has the method %s", r.File, r.Line, r.Method)
		}
		if !strings.HasSuffix(r.Type, "ssl") && r.Type != "hostgssenc" && r.Covers("all", beforeClosing) && r.contains(clients) {
			return ""
		}
	}
	return "pg_hba.conf has no line for all clients of " + clients.String()
}
