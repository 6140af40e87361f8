// Package variables knows the environment variables of all of mtm's programs, and finds those that none of them reads.
//
// The programs share one list, since a container or a shell gives all of them one environment. A value is never reported: it may be a password.
package variables

import (
	"log/slog"
	"regexp"
	"slices"
	"strings"
)

const prefix = "MTM_"

// known has those of mtmctl and the container in its first line, and then the settings of mtmd.
var known = strings.Fields(`NODES NODES_FILE CERT_DIR ROUTE MTMD PG_BIN BACKUP_NODES BACKUP_EVERY RESTORE_FROM RESTORE_TIME RESTORE_OPTIONS
	NODE_ID CLUSTER DATA_DIR POSTGRES LISTEN LEADER_LISTEN PEER_LISTEN PEER_ADVERTISE HTTP_LISTEN HEALTH_LISTEN TLS_CA TLS_CERT TLS_KEY
	CLIENT_TLS_CERT CLIENT_TLS_KEY CLIENT_TLS_CA CLIENT_TLS_CHANNEL_BINDING HBA_FILE PROXY_FROM READERS_WAIT MAX_CLIENT_CONNECTIONS
	MAX_PENDING_CONNECTIONS AUTHENTICATION_TIMEOUT REFEREE LOG_LEVEL LOG_FORMAT LOG_MIN_COMMIT_DURATION TRUST_REMOTE
	HEARTBEAT_SEND_TIMEOUT HEARTBEAT_RECV_TIMEOUT EXCLUDE_SLOW_NODES SLOW_NODE_THRESHOLD REJOIN_DELAY PERMIT_TIMEOUT DRAIN_ON_STOP OUTAGE_GRACE
	RESOLVE_TIMEOUT ONE_ROUND_TRIP MAX_WORKERS APPLY_AHEAD_TIMEOUT JOURNAL_RETENTION JOURNAL_RETENTION_TIME RETRY_AUTOCOMMIT`)

// tolerated matches NAME=value of the variables that are neither reported nor suggested.
var tolerated = regexp.MustCompile(strings.Join([]string{
	// Kubernetes sets these for a service named mtm or mtm-something. Only its value tells the second from a user's guess.
	`^MTM\w*_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?)=`,
	`^MTM\w*_PORT=(tcp|udp|sctp)://`,
	// The table [peers] is read only as JSON.
	`^MTM_PEERS=\s*\{`,
	// Those of the compose file, the scripts and the tests.
	`^MTM_(IMAGE|VOLUME|BENCH|BUILT|CONFLICTS|EQUAL_CPU|EXPLAIN_WORKERS|FAILOVERS|FAIL_AT|FAULT_DISK|INITDB_CACHE|INVARIANTS|KEEP|LARGE_MB|MEMORY_DIR|NICE|NODE_PATH)=`,
	`^MTM_(OVERLOAD|PG_BINS|PG_CACHE|PG_LOG|ROWS|SEEDS?|SESSIONS|TOOLS|(AWAY|DAMAGE|DIFFERENTIAL|SOAK)\w*)=`,
}, "|"))

// IsUnknown reports whether NAME=value looks like a variable of mtm's, in either case, and no program reads it.
func IsUnknown(variable string) bool {
	name, _, _ := strings.Cut(variable, "=")
	return strings.HasPrefix(strings.ToUpper(name), prefix) && !slices.Contains(known, strings.TrimPrefix(name, prefix)) && !tolerated.MatchString(variable)
}

// Warn logs each unknown variable of environ, with the nearest known one.
func Warn(log *slog.Logger, environ []string) {
	for _, variable := range environ {
		if name, _, _ := strings.Cut(variable, "="); IsUnknown(variable) {
			log.Warn("unknown environment variable is ignored: correct its name, or unset it", "variable", name, "nearest", nearest(name))
		}
	}
}

// nearest is the known name that shares the largest part of its letters with name. Unlike a count of edits, that also finds one that was cut short.
func nearest(name string) string {
	name = strings.TrimPrefix(strings.ToUpper(name), prefix)
	return prefix + slices.MaxFunc(known, func(a, b string) int {
		return shared(name, a)*(len(name)+len(b)) - shared(name, b)*(len(name)+len(a))
	})
}

// shared is the length of the longest common subsequence.
func shared(a, b string) int {
	row := make([]int, len(b)+1)
	for i := range len(a) {
		diagonal := 0
		for j := range len(b) {
			if a[i] == b[j] {
				diagonal++
			}
			diagonal, row[j+1] = row[j+1], max(diagonal, row[j], row[j+1])
		}
	}
	return row[len(b)]
}
