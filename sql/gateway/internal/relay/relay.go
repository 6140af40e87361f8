// Package relay passes on the sessions that mtm does not replicate: those of unreplicated databases, and physical replication. It only keeps them
// from changing roles and replicated databases, warns of writes that are not replicated, and ends them when the node is taken out of service. A dump may
// create replicated databases and roles from such a session, so those statements run on all nodes. It also serves logical replication connections,
// which commit no write (logical.go).
package relay

import (
	"bufio"
	"context"
	"slices"

	"mtm/internal/mtm"
	"mtm/internal/process/contain"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/reply"
	"mtm/sql/gateway/internal/wire"
)

// Bytes copies bytes between the client and PostgreSQL in both directions, until either side or ctx ends.
func Bytes(ctx context.Context, l *login.Login) {
	both(ctx, l, func() error { return l.FromClient.CopyTo(l.Backend) }, func() error { return l.FromBackend.CopyTo(l.Conn) })
}

// Messages relays a session of an unreplicated database message by message, until either side or ctx ends. client wraps l.Conn, so that a drain
// can end the session. The session's first write gets a warning, unless excluded returns true for the database.
func Messages(ctx context.Context, node mtm.NodeID, l *login.Login, client *Client, protected Protected, excluded func(database string) bool) {
	watch, local := &sharedWatch{database: protected.Home, others: protected.Others}, &localWatch{node: node, database: l.Database(), excluded: excluded}
	answers := &answers{}
	watch.restorer, watch.checker = newRestorer(l, client, protected), newChecker(answers, protected.InCluster)
	up := func(dst *bufio.Writer, src *wire.Reader, head []byte, size int) error {
		if head[0] != 'Q' && head[0] != 'P' {
			return watch.checker.pass(dst, src, head, size)
		}
		return watch.passText(dst, src, head, size)
	}
	down := func(dst *bufio.Writer, src *wire.Reader, head []byte, size int) error {
		if taken, err := watch.restorer.intercept(ctx, dst, src); taken || err != nil {
			return err
		}
		before, send := answers.filter(head)
		if len(before) > 0 {
			before = append(local.fromBackend(before), before...)
		}
		if send {
			before = slices.Concat(before, watch.fromBackend(head), local.fromBackend(head))
		}
		if _, err := dst.Write(before); err != nil {
			return err
		}
		if !send {
			return src.Discard(size)
		}
		return copyMessage(dst, src, size)
	}
	both(ctx, l, func() error {
		return copyMessages(bufio.NewWriterSize(client.toServer(l.Backend), reply.WriteAt), l.FromClient, up)
	}, func() error {
		defer close(watch.restorer.taken)
		return copyMessages(bufio.NewWriterSize(client, reply.WriteAt), l.FromBackend, down)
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
