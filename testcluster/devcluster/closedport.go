package devcluster

import (
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"mtm/admin/ownport"
)

// maxSocketPath is the longest path of a Unix socket that Linux accepts.
const maxSocketPath = 107

// withClosedPort prepares the options of a cluster in dir for ClosedPort. PostgreSQL can tell the gateway from a direct connection only if mtmd
// uses the socket. Unless Socket was chosen, the lines of HBA are meant for the gateway too, so each gets a "local" twin.
func (o Options) withClosedPort(dir string) Options {
	if !o.ClosedPort || o.PostgresOnly {
		o.ClosedPort = false
		return o
	}
	var lines []string
	bySocket := len(filepath.Join(dir, "node16", ".s.PGSQL.65535")) <= maxSocketPath
	for _, line := range o.HBA {
		lines = append(lines, line+" "+ownport.KeepMark)
		if !o.Socket {
			twins, possible := localTwin(line)
			lines, bySocket = append(lines, twins...), bySocket && possible
		}
	}
	if !o.Socket && !bySocket {
		o.Progress("PostgreSQL's own port stays open to ordinary roles: --dir is too long for a Unix socket, or a line of --hba needs TCP")
		o.ClosedPort = false
		return o
	}
	o.HBA, o.Socket = lines, true
	return o
}

// localTwin gives the line, if any, that treats a connection by the socket as line treats one from 127.0.0.1.
func localTwin(line string) (twins []string, possible bool) {
	f := strings.Fields(line)
	if len(f) > 0 && f[0] == "local" {
		return nil, true
	}
	if len(f) != 5 || f[0] != "host" || !slices.Contains([]string{"trust", "reject", "password", "md5", "scram-sha-256"}, f[4]) {
		return nil, false
	}
	if network, err := netip.ParsePrefix(f[3]); err == nil && !network.Contains(netip.AddrFrom4([4]byte{127, 0, 0, 1})) {
		return nil, true
	}
	return []string{strings.Join([]string{"local", f[1], f[2], f[4]}, " ")}, true
}
