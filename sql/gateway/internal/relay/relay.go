// Package relay passes on the sessions that mtm does not replicate: those of unreplicated databases, and physical replication. It only keeps them
// from removing a replicated database, warns of changes that are not replicated, and ends them when the node is taken out of service. A dump may
// create replicated databases and roles from such a session, so those statements run on all nodes. It also serves logical replication connections,
// which commit no write (logical.go).
package relay

import (
	"bufio"
	"context"

	"mtm"
	"mtm/internal/base/contain"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/reply"
	"mtm/sql/gateway/internal/wire"
)

// Bytes copies bytes between the client and PostgreSQL in both directions, until either side or ctx ends.
func Bytes(ctx context.Context, l *login.Login) {
	both(ctx, l, func() error { return l.FromClient.CopyTo(l.Backend) }, func() error { return l.FromBackend.CopyTo(l.Conn) })
}

// Messages relays a session of an unreplicated database message by message, until either side or ctx ends. client wraps l.Conn, so that a drain
// can end the session. The session's first write gets a warning, unless excluded is nil or returns true for the database.
func Messages(ctx context.Context, node mtm.NodeID, l *login.Login, client *Client, protected Protected, excluded func(database string) bool) {
	watch, local := &sharedWatch{database: protected.Home, others: protected.Others}, &localWatch{node: node, database: l.Database(), excluded: excluded}
	warnings := func(head []byte) []byte { return append(watch.fromBackend(head), local.fromBackend(head)...) }
	watch.restorer = newRestorer(l, client, protected)
	texts := func(dst *bufio.Writer, src *wire.Reader, typ byte, size int) (bool, error) {
		if typ != 'Q' && typ != 'P' {
			return false, nil
		}
		return true, watch.passText(dst, src, size)
	}
	answers := func(dst *bufio.Writer, src *wire.Reader, _ byte, _ int) (bool, error) {
		return watch.restorer.intercept(ctx, dst, src)
	}
	both(ctx, l, func() error {
		return copyMessages(bufio.NewWriterSize(client.toServer(l.Backend), reply.WriteAt), l.FromClient, watch.fromClient, texts)
	}, func() error {
		defer close(watch.restorer.taken)
		return copyMessages(bufio.NewWriterSize(client, reply.WriteAt), l.FromBackend, warnings, answers)
	})
}

// both runs up (client to PostgreSQL) and down (PostgreSQL to client) concurrently, and closes both connections when they or ctx end. It ignores
// their errors, which only show which side has hung up.
func both(ctx context.Context, l *login.Login, up, down func() error) {
	defer context.AfterFunc(ctx, func() { _, _ = l.Backend.Close(), l.Conn.Close() })()
	var g contain.Group
	defer g.Join()
	g.Start(func() {
		defer func() { _ = l.Backend.Close() }()
		_ = up()
	})
	defer func() { _ = l.Conn.Close() }()
	_ = down()
}
