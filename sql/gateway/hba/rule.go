package hba

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
)

// Method is the authentication method that a rule demands. PostgreSQL does the authentication, and the gateway refuses a client for which
// PostgreSQL asks for a weaker method.
type Method string

// These are the authentication methods of rules. The method cert is parsed as Trust with VerifyFull, which is what it means in PostgreSQL.
const (
	Reject   Method = "reject"        // the client is refused
	Trust    Method = "trust"         // PostgreSQL may authenticate the client by any method, or by none
	Password Method = "password"      // PostgreSQL must ask the client for a password: cleartext, MD5 or SCRAM
	MD5      Method = "md5"           // PostgreSQL must authenticate the client by MD5 or SCRAM
	SCRAM    Method = "scram-sha-256" // PostgreSQL must authenticate the client by SCRAM
	GSS      Method = "gss"           // PostgreSQL must authenticate the client by GSSAPI (Kerberos)
)

// CertCheck is what a rule demands of the client's certificate.
type CertCheck uint8

// The values of the option clientcert.
const (
	NoCert     CertCheck = iota
	VerifyCA             // a trusted authority must have signed the certificate
	VerifyFull           // a trusted authority must have signed the certificate, and its common name must be the user's name
)

// transport is a rule's connection type, the first field of its line: host, hostssl or hostnossl.
type transport uint8

const (
	anyTransport transport = iota
	onlyTLS
	onlyPlain
)

// addressKind says what the address field of a pg_hba.conf rule has: an address range, or one of the keywords all, samehost and samenet.
type addressKind uint8

const (
	allAddresses addressKind = iota
	inPrefix
	sameHost
	sameNet
)

// Rule is one line of a file in pg_hba.conf syntax.
type Rule struct {
	Line   int // counted from 1
	Method Method
	Cert   CertCheck

	transport        transport
	databases, users field
	addresses        addressKind
	prefix           netip.Prefix // the range of client addresses that the rule matches; unused for all, samehost and samenet
}

// NeedsTLS reports whether the rule is for TLS connections only.
func (r *Rule) NeedsTLS() bool { return r.transport == onlyTLS }

// Rules are the rules of a file, in order.
type Rules []Rule

// AdmitsAll reports whether there are no rules, or the first is for every client and asks for no more than a password.
func (rules Rules) AdmitsAll() bool {
	if len(rules) == 0 {
		return true
	}
	r, all := rules[0], token{text: "all"}
	return r.transport == anyTransport && r.addresses == allAddresses && slices.Contains(r.databases, all) && slices.Contains(r.users, all) &&
		r.Method != Reject && r.Method != GSS
}

// Connection describes a client's connection, for matching against rules.
type Connection struct {
	Addr           netip.Addr
	TLS            bool
	User, Database string
	Physical       bool // a physical replication connection
	// Roles lists the user and the roles that the user is a member of, directly or not. The list is empty if there is no such user. Match calls
	// Roles at most once, and only if its result depends on it.
	Roles func() ([]string, error)
}

// Match returns the first rule that applies to c, or nil if none does. After an error the matching rule is unknown, and the client must be
// refused.
func (rules Rules) Match(c Connection) (*Rule, error) {
	c.Addr = c.Addr.Unmap().WithZone("")
	m := matcher{Connection: c, roles: sync.OnceValues(c.Roles), networks: sync.OnceValues(net.InterfaceAddrs)}
	for i := range rules {
		r := &rules[i]
		applies := m.transport(r) && m.address(r) && slices.ContainsFunc(r.databases, m.database) && slices.ContainsFunc(r.users, m.user)
		if m.err != nil {
			return nil, fmt.Errorf("line %d: %w", r.Line, m.err)
		}
		if applies {
			return r, nil
		}
	}
	return nil, nil
}

// matcher compares one connection with the fields of rules.
type matcher struct {
	Connection
	roles    func() ([]string, error)
	networks func() ([]net.Addr, error)
	err      error // the error of a failed lookup of roles or network interfaces
}

func (m *matcher) transport(r *Rule) bool {
	return r.transport == anyTransport || r.NeedsTLS() == m.TLS
}

func (m *matcher) address(r *Rule) bool {
	switch r.addresses {
	case allAddresses:
		return true
	case inPrefix:
		return r.prefix.Contains(m.Addr)
	}
	networks, err := m.networks()
	if err != nil {
		m.err = err
	}
	ip := net.IP(m.Addr.AsSlice())
	return slices.ContainsFunc(networks, func(a net.Addr) bool {
		own, ok := a.(*net.IPNet)
		return ok && (own.IP.Equal(ip) || r.addresses == sameNet && own.Contains(ip))
	})
}

func (m *matcher) database(t token) bool {
	replication := !t.quoted && t.text == "replication"
	switch {
	case m.Physical || replication:
		return m.Physical && replication
	case t.quoted:
		return t.text == m.Database
	case t.text == "sameuser":
		return m.Database == m.User
	case t.text == "samerole" || t.text == "samegroup":
		return m.member(m.Database)
	}
	return t.text == "all" || t.text == m.Database
}

func (m *matcher) user(t token) bool {
	if t.quoted {
		return t.text == m.User
	}
	if role, ok := strings.CutPrefix(t.text, "+"); ok {
		return m.member(role)
	}
	return t.text == "all" || t.text == m.User
}

func (m *matcher) member(role string) bool {
	roles, err := m.roles()
	if err != nil {
		m.err = err
	}
	return slices.Contains(roles, role)
}
