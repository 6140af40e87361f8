package capture

import (
	"context"
	"strings"

	"mtm/logrep"
	"mtm/logrep/internal/postgres"
)

// ownOrigin reports whether the replication origin name belongs to one of this node's sessions that apply other nodes' transactions. A client
// may set an origin of its own, as loaders and change-capture appliers do, and its writes are replicated like any others.
func ownOrigin(c *logrep.Config, name string) bool {
	for _, app := range []string{postgres.AppApply, postgres.AppFinish} {
		if n, is := strings.CutPrefix(name, postgres.OriginPrefix(app)); is && n != "" && strings.Trim(n, "0123456789") == "" {
			return true
		}
	}
	return name == c.RecoverOrigin || name == c.OthersOrigin()
}

// firstWithOrigins is the first major version of PostgreSQL whose logical decoding can leave out all changes that have a replication origin.
const firstWithOrigins = 16

// chooseOrigins decides whether the replication stream asks PostgreSQL to leave out changes that have a replication origin, such as those that this
// node applies for other nodes. It never asks a server built with assertions, which fails one when it leaves out the commit of a transaction that it
// has streamed.
func (s *captureStream) chooseOrigins(ctx context.Context) error {
	if postgres.ServerVersion(s.conn) < firstWithOrigins || s.resume.allOrigins {
		return nil
	}
	rows, err := postgres.Query(ctx, s.lists, "SELECT WHERE current_setting('debug_assertions') = 'off'")
	s.skipsApplied = len(rows) > 0
	return err
}

// checkOrigins returns errRestart if the walsender omits changes that have a replication origin, and the WAL shows that a client has used an origin,
// so that its changes would not be replicated. The next stream is unfiltered. The check precedes the delivery or confirmation of any WAL that was
// read, so the walsender then sends the client's transaction in full. The caller holds logMu.
func (s *captureStream) checkOrigins() error {
	if !s.skipsApplied || !s.log.ClientOrigin() {
		return nil
	}
	s.cfg.Log.Info("a client has used a replication origin; until mtmd restarts, this node also decodes what it applies")
	s.resume.allOrigins = true
	return errRestart
}
