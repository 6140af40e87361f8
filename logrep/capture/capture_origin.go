package capture

import (
	"context"
	"strings"

	"mtm/logrep/internal/postgres"
)

// ownOrigin reports whether a replication origin is that of one of this node's sessions that apply what other nodes committed. A client
// may set an origin of its own, as loaders and change-capture appliers do, and what it writes is replicated like anything else.
func ownOrigin(c *postgres.Config, name string) bool {
	for _, app := range []string{postgres.AppApply, postgres.AppFinish} {
		if n, is := strings.CutPrefix(name, postgres.OriginPrefix(app)); is && n != "" && strings.Trim(n, "0123456789") == "" {
			return true
		}
	}
	return name == c.RecoverOrigin || name == c.OthersOrigin()
}

// firstWithOrigins is the first version of PostgreSQL that can leave out all changes that have an origin.
const firstWithOrigins = 16

// chooseOrigins sets skipsApplied. A server with assertions fails one if it leaves out the commit of a transaction that it has streamed.
func (s *captureStream) chooseOrigins(ctx context.Context) error {
	if postgres.ServerVersion(s.conn) < firstWithOrigins || s.resume.allOrigins {
		return nil
	}
	rows, err := postgres.Query(ctx, s.lists, "SELECT WHERE current_setting('debug_assertions') = 'off'")
	s.skipsApplied = len(rows) > 0
	return err
}

// checkOrigins has a stream that leaves those out start again with all, once the log shows that a client has used an origin. It is called
// before anything up to the reader's position is delivered or confirmed, so that transaction comes again, whole. The caller holds logMu.
func (s *captureStream) checkOrigins() error {
	if !s.skipsApplied || !s.log.ClientOrigin() {
		return nil
	}
	s.cfg.Log.Info("a client has used a replication origin; until mtmd restarts, this node also decodes what it applies")
	s.resume.allOrigins = true
	return errRestart
}
