package gateway

import (
	"context"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/session"
)

// While the node's data in a database is known to be wrong (Config.Quarantined), the gateway refuses that database's logins, statements, answers
// and commits, and ends its open sessions. A commit that is under way gets its answer first. Operators are exempt. A session of mtmctl, whose
// role need be no operator, may read but not commit, so that it spreads nothing.

// refuseQuarantined decides on a login that this node is to serve. It precedes the authentication, so that the client tries its next host. A
// client that only claims to be an operator is dismissed before its first statement.
func (s *Server) refuseQuarantined(l *login.Login, found *Database, routed bool) *mtm.Error {
	switch {
	case l.Mode != login.Replicated, l.ClaimsAdmin, l.Inspects:
		return nil
	case found != nil:
		return found.conf.Quarantined(routed)
	}
	return s.conf.Quarantined(routed)
}

// quarantinesCommit returns the error that refuses the session's commit, or nil.
func (d *driver) quarantinesCommit() *mtm.Error {
	if d.features.admin.Load() {
		return nil
	}
	return d.db.conf.Quarantined(d.routed)
}

// quarantines returns the error that refuses all that the session does, or nil.
func (d *driver) quarantines() *mtm.Error {
	if d.login.Inspects {
		return nil
	}
	return d.quarantinesCommit()
}

// admitTo returns Commits.Admit for a session of db that has no driver.
func (s *Server) admitTo(db *served, routed bool) func(context.Context, bool) error {
	return func(ctx context.Context, write bool) error {
		if e := db.conf.Quarantined(routed); e != nil {
			return e
		}
		return s.conf.Commits.Admit(ctx, write)
	}
}

// EndQuarantined ends the sessions that Config.Quarantined refuses, also those that are idle or run a long statement. It does not block.
func (s *Server) EndQuarantined() {
	for _, o := range s.all() {
		if d := o.driver; d != nil {
			d.input(bystander, d.endIfQuarantined)
		}
	}
}

func (d *driver) endIfQuarantined(s *session.Session) {
	switch cause := d.quarantines(); {
	case cause == nil:
	case d.login.ClaimsAdmin: // its claim may be being checked, which an eviction would cut short
		s.Tick(d.client.busy)
	default:
		s.Evict(cause, false)
	}
}
