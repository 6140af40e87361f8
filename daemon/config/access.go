package config

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/netip"
	"os"
	"strings"
	"time"

	"mtm/admin/conffile"
	"mtm/internal/network/cert"
	"mtm/sql/gateway/hba"
)

// readAccess reads the settings for clients, and the rules in hba_file. So a file with a mistake fails the whole configuration, and a
// reload never takes over a part of it.
func readAccess(v *conffile.Values) (a hba.Access, err error) {
	a = hba.Access{
		MaxClients: v.Int("max_client_connections"), MaxPending: v.Int("max_pending_connections"),
		StartupTimeout: v.Duration("authentication_timeout"), ChannelBinding: v.Bool("client_tls_channel_binding"),
	}
	switch {
	case a.MaxClients < 0:
		return a, fmt.Errorf("setting max_client_connections is %d: it must be above 0, or 0 for no limit", a.MaxClients)
	case a.MaxPending < 0:
		return a, fmt.Errorf("setting max_pending_connections is %d: it must be above 0, or 0 for no limit", a.MaxPending)
	case a.StartupTimeout < time.Second || a.StartupTimeout > 10*time.Minute: // as in PostgreSQL
		return a, fmt.Errorf("setting authentication_timeout is %v: it must be 1s to 10min", a.StartupTimeout)
	}
	if a.Proxies, err = parseNetworks(v.Text("proxy_from")); err != nil {
		return a, fmt.Errorf("setting proxy_from: %w", err)
	}
	if file := v.Text("hba_file"); file != "" {
		if a.Rules, err = readRules(file); err != nil {
			return a, fmt.Errorf("setting hba_file: %w", err)
		}
	}
	return a, nil
}

// parseNetworks reads a list with commas. An address is a network of its own.
func parseNetworks(list string) (networks []netip.Prefix, _ error) {
	for _, word := range strings.Fields(strings.ReplaceAll(list, ",", " ")) {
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

// checkClientFiles refuses files that the gateway could not load. It loads them itself, and again when they change.
func checkClientFiles(f cert.Files) error {
	if f.Cert != "" {
		if _, err := new(cert.Renewable[tls.Certificate]).Renew(cert.ReadFile, cert.LoadPair, f.Cert, f.Key); err != nil {
			return fmt.Errorf("settings client_tls_cert and client_tls_key: %w", err)
		}
	}
	if f.CA != "" {
		if _, err := new(cert.Renewable[cert.Authorities]).Renew(cert.ReadFile, cert.LoadAuthorities, f.CA); err != nil {
			return fmt.Errorf("setting client_tls_ca: %w", err)
		}
	}
	return nil
}

func readRules(file string) (hba.Rules, error) {
	text, err := readBounded(file)
	if err != nil {
		return nil, err
	}
	rules, err := hba.Parse(string(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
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
