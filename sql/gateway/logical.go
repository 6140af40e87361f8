package gateway

import (
	"context"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/relay"
	"mtm/sql/statement"
)

// Feeds is called before a logical replication connection creates or streams a slot of a replicated database, and may refuse that. It is also
// called after the connection has dropped a slot.
type Feeds func(context.Context, statement.Replication) *mtm.Error

func (s *Server) serveLogical(ctx context.Context, l *login.Login, admit func(context.Context, bool) error) {
	var cluster relay.Cluster
	if l.Mode == login.Replicated {
		cluster = relay.Cluster{Lease: admit, Feeds: s.conf.Feeds, Read: s.read}
	}
	relay.Logical(ctx, l, s.watchRelayed(l, 0), cluster)
}
