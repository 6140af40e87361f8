package capture

import (
	"strings"

	"mtm/logrep/internal/postgres"
)

// ownOrigin reports whether a replication origin is that of one of this node's sessions that apply what other nodes committed. A client
// may set an origin of its own, as loaders and change-capture appliers do, and what it writes is replicated like anything else. That is
// why the stream does not ask PostgreSQL 16 and later to leave out all changes that have an origin.
func ownOrigin(c *postgres.Config, name string) bool {
	for _, app := range []string{postgres.AppApply, postgres.AppFinish} {
		if n, is := strings.CutPrefix(name, postgres.OriginPrefix(app)); is && n != "" && strings.Trim(n, "0123456789") == "" {
			return true
		}
	}
	return name == c.RecoverOrigin || name == c.OthersOrigin()
}
