package config

import (
	"fmt"
	"net"
	"strconv"

	"mtm/admin/conffile"
)

// listener is a setting with a valid address to listen on, or with none.
type listener struct{ key, address string }

func (l listener) split() (host string, port int) {
	host, digits, _ := net.SplitHostPort(l.address)
	port, _ = strconv.Atoi(digits)
	return host, port
}

// checkListeners refuses two listeners on one port, and a port for peers that nobody can know.
func checkListeners(all []listener) error {
	for i, l := range all {
		host, port := l.split()
		if port == 0 && l.key == "peer_listen" {
			return fmt.Errorf("setting peer_listen is %q: it must have a port from 1 to 65535, which others can dial", l.address)
		}
		for _, other := range all[:i] {
			otherHost, otherPort := other.split()
			if port != 0 && port == otherPort && (host == otherHost || conffile.IsWildcard(host) || conffile.IsWildcard(otherHost)) {
				return fmt.Errorf("setting %s is %q, and %s is %q: give each a port of its own", l.key, l.address, other.key, other.address)
			}
		}
	}
	return nil
}
