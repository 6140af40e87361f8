package hba

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"mtm/internal/pg/pgname"
)

// MaxSize is the largest file that Parse accepts, in bytes.
const MaxSize = 1 << 20

// LineError is an error in one line of a rules file.
type LineError struct {
	Line int // counted from 1
	Err  error
}

func (e *LineError) Error() string { return fmt.Sprintf("line %d: %v", e.Line, e.Err) }
func (e *LineError) Unwrap() error { return e.Err }

// Parse reads the text of a file in pg_hba.conf syntax, which must have at least one rule. The error for an invalid line is a *LineError.
func Parse(text string) (rules Rules, err error) {
	if len(text) > MaxSize {
		return nil, fmt.Errorf("the file is larger than %d bytes", MaxSize)
	}
	for line, record := range records(text) {
		rule := Rule{Line: line}
		fields, err := split(record)
		if err == nil && len(fields) == 0 {
			continue
		}
		if err == nil {
			err = rule.parse(fields)
		}
		if err != nil {
			return nil, &LineError{Line: line, Err: err}
		}
		rules = append(rules, rule)
	}
	if len(rules) == 0 {
		return nil, errors.New(`the file has no rules: to refuse all clients, write "host all all all reject"`)
	}
	return rules, nil
}

// parser consumes the fields of one line, from left to right.
type parser struct{ fields []field }

func (p *parser) list(what string) (field, error) {
	if len(p.fields) == 0 {
		return nil, fmt.Errorf("the %s is missing: a rule is TYPE DATABASE USER ADDRESS METHOD", what)
	}
	f := p.fields[0]
	p.fields = p.fields[1:]
	return f, nil
}

func (p *parser) single(what string) (token, error) {
	f, err := p.list(what)
	if err != nil {
		return token{}, err
	}
	if len(f) > 1 {
		return token{}, fmt.Errorf("the %s cannot be a list: write one line for each", what)
	}
	return f[0], nil
}

func (r *Rule) parse(fields []field) (err error) {
	p := &parser{fields: fields}
	if r.transport, err = p.transport(); err != nil {
		return err
	}
	if r.databases, err = p.names("database"); err != nil {
		return err
	}
	if r.users, err = p.names("user"); err != nil {
		return err
	}
	if r.addresses, r.prefix, err = p.address(); err != nil {
		return err
	}
	if r.Method, r.Cert, err = p.method(); err != nil {
		return err
	}
	isCert := r.Cert == VerifyFull
	for _, f := range p.fields {
		for _, t := range f {
			if err := r.setOption(t.text); err != nil {
				return err
			}
		}
	}
	switch {
	case isCert && r.Cert != VerifyFull:
		return errors.New("the method cert allows only clientcert=verify-full")
	case r.Cert != NoCert && !r.NeedsTLS():
		return errors.New("client certificates need the connection type hostssl")
	}
	return nil
}

func (p *parser) transport() (transport, error) {
	t, err := p.single("connection type")
	if err != nil {
		return 0, err
	}
	switch t.text {
	case "host", "hostnogssenc":
		return anyTransport, nil
	case "hostssl":
		return onlyTLS, nil
	case "hostnossl":
		return onlyPlain, nil
	case "local":
		return 0, errors.New("the connection type local is not supported: the gateway has no Unix socket; use host with 127.0.0.1/32")
	case "hostgssenc":
		return 0, errors.New("the connection type hostgssenc is not supported: the gateway has no GSSAPI encryption; use hostssl")
	case "include", "include_if_exists", "include_dir":
		return 0, fmt.Errorf("%s is not supported: put the rules in this file", t.text)
	}
	return 0, fmt.Errorf("invalid connection type %.70q: it must be host, hostssl or hostnossl", t.text)
}

func (p *parser) names(what string) (field, error) {
	f, err := p.list(what)
	for _, t := range f {
		name := t.text
		if what == "user" && !t.quoted {
			name = strings.TrimPrefix(name, "+")
		}
		switch {
		case t.text[0] == '/': // PostgreSQL 16 and later read a quoted name as a regular expression too
			return nil, fmt.Errorf("%s %.70q: regular expressions are not supported; list the names", what, t.text)
		case t.text[0] == '@' && !t.quoted:
			return nil, fmt.Errorf("%s %.70q: lists in other files are not supported; list the names", what, t.text)
		case name == "" || len(name) > pgname.MaxBytes:
			return nil, fmt.Errorf("%s %.70q: a name has 1 to %d bytes", what, t.text, pgname.MaxBytes)
		}
	}
	return f, err
}

var addressKeywords = map[string]addressKind{"all": allAddresses, "samehost": sameHost, "samenet": sameNet}

func (p *parser) address() (addressKind, netip.Prefix, error) {
	t, err := p.single("address")
	if err != nil {
		return 0, netip.Prefix{}, err
	}
	if kind, ok := addressKeywords[t.text]; ok && !t.quoted {
		return kind, netip.Prefix{}, nil
	}
	prefix, err := netip.ParsePrefix(t.text)
	if addr, notAddr := netip.ParseAddr(t.text); notAddr == nil && addr.Zone() == "" {
		prefix, err = p.mask(addr)
	} else if err != nil {
		err = fmt.Errorf("invalid address %.70q: it must be like 10.0.0.0/8 or ::1/128, or all, samehost or samenet; host names are not supported", t.text)
	}
	if mapped := 128 - 32; prefix.Addr().Is4In6() && prefix.Bits() >= mapped { // Match compares IPv4-mapped client addresses as IPv4
		prefix = netip.PrefixFrom(prefix.Addr().Unmap(), prefix.Bits()-mapped)
	}
	return inPrefix, prefix, err
}

// mask reads the netmask field that follows an address without a prefix length.
func (p *parser) mask(addr netip.Addr) (netip.Prefix, error) {
	if t, err := p.single("mask"); err == nil {
		if mask, err := netip.ParseAddr(t.text); err == nil {
			if ones, bits := net.IPMask(mask.AsSlice()).Size(); bits == addr.BitLen() {
				return netip.PrefixFrom(addr, ones), nil
			}
		}
	}
	return netip.Prefix{}, fmt.Errorf("the address %s needs a length, as in %[1]s/%d, or a contiguous mask of its family in the next field", addr, addr.BitLen())
}

func (p *parser) method() (Method, CertCheck, error) {
	t, err := p.single("method")
	if err != nil {
		return "", NoCert, err
	}
	switch m := Method(t.text); m {
	case Reject, Trust, Password, MD5, SCRAM, GSS:
		return m, NoCert, nil
	case "cert":
		return Trust, VerifyFull, nil
	case "ldap", "pam", "radius", "bsd":
		return "", NoCert, fmt.Errorf("the method %s is not supported: write password here, and %[1]s in PostgreSQL's pg_hba.conf", m)
	}
	return "", NoCert, fmt.Errorf("the method %.70q is not supported: it must be scram-sha-256, md5, password, gss, cert, trust or reject", t.text)
}

func (r *Rule) setOption(option string) error {
	switch option {
	case "clientcert=verify-ca":
		r.Cert = VerifyCA
	case "clientcert=verify-full":
		r.Cert = VerifyFull
	case "clientname=CN": // the user's name is compared with the certificate's common name by default
	default:
		name, value, _ := strings.Cut(option, "=")
		if value != "" && !strings.HasPrefix(name, "client") {
			option = name // the error message must not quote the value, which may be a password
		}
		return fmt.Errorf("the option %.70q is not supported: only clientcert=verify-ca and clientcert=verify-full are", option)
	}
	return nil
}
