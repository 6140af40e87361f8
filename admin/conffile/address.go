package conffile

import (
	"errors"
	"net"
	"net/netip"
	"regexp"
	"strconv"
)

// The errors of this file complete a sentence that begins with "the address". Names are not looked up: they may resolve only later.

// hostName matches a name of the DNS or of /etc/hosts. Its last label is not a number, as that of a mistyped IPv4 address is.
var hostName = regexp.MustCompile(`^(\w[\w-]{0,62}\.)*(\d*[A-Za-z_]|\d+-)[\w-]{0,62}\.?$`)

const maxHostName = 254

// IsWildcard reports whether a listener on host accepts connections to every address of the machine.
func IsWildcard(host string) bool {
	address, err := netip.ParseAddr(host)
	return host == "" || err == nil && address.Unmap().IsUnspecified()
}

func splitAddress(address string) (host string, port uint64, _ error) {
	host, digits, err := net.SplitHostPort(address)
	if err != nil {
		return "", 0, errors.New("must be host:port, such as db1:7433 or [fd00::1]:7433")
	}
	if port, err = strconv.ParseUint(digits, 10, 16); err != nil {
		return "", 0, errors.New("must be host:port, with a port from 1 to 65535")
	}
	if _, err := netip.ParseAddr(host); err != nil && host != "" && (len(host) > maxHostName || !hostName.MatchString(host)) {
		return "", 0, errors.New("must be host:port, with an IP address or a host name, and without spaces; the wildcard is 0.0.0.0")
	}
	return host, port, nil
}

// checkListenAddress allows a wildcard, and port 0 for any free port.
func checkListenAddress(address string) error {
	_, _, err := splitAddress(address)
	return err
}

// CheckDialAddress refuses an address at which no other machine can reach a server.
func CheckDialAddress(address string) error {
	host, port, err := splitAddress(address)
	switch {
	case err != nil:
		return err
	case IsWildcard(host):
		return errors.New("must be host:port, with a host that others can dial, not a wildcard")
	case port == 0:
		return errors.New("must be host:port, with a port from 1 to 65535")
	}
	return nil
}
