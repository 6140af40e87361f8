package gateway

import (
	"context"

	"mtm"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/relay"
	"mtm/sql/statement"
)

// Feeds is called before a logical replication connection creates or streams a slot of a replicated database, and may refuse that. It is also
// called after the connection has dropped a slot.
type Feeds func(context.Context, statement.Replication) *mtm.Error

// SetFeeds sets the check that a client's logical replication slot streams only from the node where it first did, because a consumer's WAL position
// means nothing on another node. It must be called before Run. Without it there is no such check.
func (s *Server) SetFeeds(feeds Feeds) { s.feeds = feeds }

func (s *Server) serveLogical(ctx context.Context, l *login.Login) {
	var cluster relay.Cluster
	if l.Mode == login.Replicated {
		cluster = relay.Cluster{Lease: s.conf.Commits.Admit, Feeds: s.feeds, Read: s.read}
	}
	relay.Logical(ctx, l, s.watchRelayed(l, 0), cluster)
}
