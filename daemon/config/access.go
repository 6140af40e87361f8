package config

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/spf13/viper"

	"mtm/cert"
	"mtm/sql/gateway/hba"
)

// readAccess reads the settings for clients, and the files that they name. So a file with a mistake fails the whole configuration, and a
// reload never takes over a part of it.
func readAccess(v *viper.Viper) (a hba.Access, err error) {
	a = hba.Access{
		MaxClients: v.GetInt("max_client_connections"), MaxPending: v.GetInt("max_pending_connections"),
		StartupTimeout: v.GetDuration("authentication_timeout"), ChannelBinding: v.GetBool("client_tls_channel_binding"),
	}
	switch {
	case a.MaxClients < 0:
		return a, fmt.Errorf("setting max_client_connections is %d: it must be above 0, or 0 for no limit", a.MaxClients)
	case a.MaxPending < 0:
		return a, fmt.Errorf("setting max_pending_connections is %d: it must be above 0, or 0 for no limit", a.MaxPending)
	case a.StartupTimeout < time.Second || a.StartupTimeout > 10*time.Minute: // as in PostgreSQL
		return a, fmt.Errorf("setting authentication_timeout is %v: it must be 1s to 10min", a.StartupTimeout)
	}
	if a.Proxies, err = parseNetworks(v.GetStringSlice("proxy_from")); err != nil {
		return a, fmt.Errorf("setting proxy_from: %w", err)
	}
	if file := v.GetString("client_tls_cert"); file != "" {
		pair, err := tls.LoadX509KeyPair(file, v.GetString("client_tls_key"))
		if err != nil {
			return a, fmt.Errorf("settings client_tls_cert and client_tls_key: %w", err)
		}
		a.Certificate = &pair
	}
	if file := v.GetString("client_tls_ca"); file != "" {
		if a.Certificate == nil {
			return a, errors.New("setting client_tls_ca needs client_tls_cert and client_tls_key")
		}
		if a.ClientCAs, a.ClientCAsEnd, err = readAuthorities(file); err != nil {
			return a, fmt.Errorf("setting client_tls_ca: %w", err)
		}
	}
	if file := v.GetString("hba_file"); file != "" {
		if a.Rules, err = readRules(file, a); err != nil {
			return a, fmt.Errorf("setting hba_file: %w", err)
		}
	}
	return a, nil
}

// parseNetworks reads lists with commas. An address is a network of its own.
func parseNetworks(lists []string) (networks []netip.Prefix, _ error) {
	for _, word := range strings.Fields(strings.ReplaceAll(strings.Join(lists, " "), ",", " ")) {
		network, err := netip.ParsePrefix(word)
		if addr, other := netip.ParseAddr(word); other == nil {
			network = netip.PrefixFrom(addr.Unmap(), addr.Unmap().BitLen())
		} else if err != nil {
			return nil, fmt.Errorf("%q is neither an IP address nor a network such as 10.0.0.0/24", word)
		}
		networks = append(networks, network)
	}
	return networks, nil
}

func readAuthorities(file string) (_ *x509.CertPool, end time.Time, _ error) {
	text, err := readBounded(file)
	if err != nil {
		return nil, end, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, end, fmt.Errorf("%s contains no certificate in PEM format", file)
	}
	return pool, cert.AuthoritiesEnd(text), nil
}

// readRules also refuses rules that could never admit anybody with the certificates of a.
func readRules(file string, a hba.Access) (hba.Rules, error) {
	text, err := readBounded(file)
	if err != nil {
		return nil, err
	}
	rules, err := hba.Parse(string(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	for _, r := range rules {
		switch {
		case r.NeedsTLS() && a.Certificate == nil:
			return nil, fmt.Errorf("%s: line %d: hostssl needs client_tls_cert and client_tls_key", file, r.Line)
		case r.Cert != hba.NoCert && a.ClientCAs == nil:
			return nil, fmt.Errorf("%s: line %d: client certificates need client_tls_ca", file, r.Line)
		}
	}
	return rules, nil
}

// readBounded reads a file of at most hba.MaxSize bytes.
func readBounded(file string) ([]byte, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	text, err := io.ReadAll(io.LimitReader(f, hba.MaxSize+1))
	if len(text) > hba.MaxSize {
		return nil, fmt.Errorf("%s is larger than %d bytes", file, hba.MaxSize)
	}
	return text, err
}
