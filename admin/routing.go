package admin

import (
	"context"

	"google.golang.org/grpc/metadata"

	"mtm/proto/mtmpb"
)

// Switchover has the node make another one the leader, and returns the new leader.
func (c *Conn) Switchover(ctx context.Context, req *mtmpb.SwitchoverRequest) (leader int, err error) {
	answer, err := mtmpb.NewRoutingClient(c.conn).Switchover(ctx, req)
	return int(answer.GetLeader()), c.explain(err)
}

// Forward opens the stream for one client session, and returns when the node has accepted it as the leader. ctx ends the stream.
func (c *Conn) Forward(ctx context.Context) (mtmpb.Routing_ForwardClient, error) {
	stream, err := mtmpb.NewRoutingClient(c.conn).Forward(ctx)
	if err == nil {
		_, err = stream.Recv()
	}
	return stream, c.explain(err)
}

// cancelKey is the metadata of a call of Forward that brings a cancel request.
const cancelKey = "mtm-cancel"

// ForCancel makes a call of Forward with ctx one that any node accepts.
func ForCancel(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, cancelKey, "on")
}

// IsCancel reports whether a call is one of ForCancel, given its context on the server.
func IsCancel(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, cancelKey)) > 0
}
