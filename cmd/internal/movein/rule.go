package movein

import (
	"net"
	"net/netip"
	"slices"
	"strings"
)

// Rule is a row of pg_hba_file_rules.
type Rule struct {
	File             string
	Line             int
	Type             string
	Databases, Users []string
	Address, Netmask string
	Method           string
	Options          []string
	Problem          string
	Ambiguous        bool // a keyword in it is also the name of a database or role, and the view does not show quotes
}

// rulesSQL lists the rules in the order in which they apply. From PostgreSQL 16 on they can be in included files.
const rulesSQL = `SELECT coalesce(pg_catalog.to_jsonb(r) ->> 'file_name', pg_catalog.current_setting('hba_file')), coalesce(line_number, 0), coalesce(type, ''),
		database, user_name, coalesce(address, ''), coalesce(netmask, ''), coalesce(auth_method, ''), options,
		coalesce(error, CASE WHEN type IS NULL THEN 'invalid rule' END, ''),
		EXISTS (SELECT FROM pg_catalog.pg_database WHERE datname::text = ANY (database) AND datname::text ~ '^(all|replication|same(user|role|group))$')
			OR EXISTS (SELECT FROM pg_catalog.pg_authid WHERE rolname::text = ANY (user_name) AND rolname::text ~ '^(all$|[+])')
	FROM pg_catalog.pg_hba_file_rules r ORDER BY coalesce((pg_catalog.to_jsonb(r) ->> 'rule_number')::int, line_number)`

// anybody stands for the roles that no rule names.
var anybody = Role{Name: "all"}

// Covers reports whether the rule names that database and that role. The name "all" asks whether it names every one.
func (r Rule) Covers(database string, role Role) bool {
	named := func(user string) bool {
		group, isGroup := strings.CutPrefix(user, "+")
		return user == "all" || user == role.Name || isGroup && slices.Contains(role.Groups, group)
	}
	return (slices.Contains(r.Databases, "all") || slices.Contains(r.Databases, database)) && slices.ContainsFunc(r.Users, named)
}

// network gives the rule's address, unless that is a keyword or a host name.
func (r Rule) network() (netip.Prefix, bool) {
	address, err := netip.ParseAddr(r.Address)
	mask, _ := netip.ParseAddr(r.Netmask)
	ones, bits := net.IPMask(mask.AsSlice()).Size()
	return netip.PrefixFrom(address, ones), err == nil && address.Zone() == "" && bits == address.BitLen()
}

// contains reports whether the rule is certainly for all those clients.
func (r Rule) contains(clients netip.Prefix) bool {
	if network, is := r.network(); is {
		return network.Bits() <= clients.Bits() && network.Contains(clients.Addr())
	}
	return r.Address == "all" || (r.Address == "samehost" || r.Address == "samenet") && clients.Addr().IsLoopback()
}

// asksForPassword reports whether the rule admits whoever knows the role's password, or demands less.
func (r Rule) asksForPassword() bool {
	return slices.Contains([]string{"trust", "password", "md5", "scram-sha-256"}, r.Method) && len(r.Options) == 0
}
