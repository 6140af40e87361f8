package admin

import (
	"context"

	"mtm/proto/mtmpb"
)

// Switchover has the node make another one the leader, and returns the new leader.
func (c *Conn) Switchover(ctx context.Context, req *mtmpb.SwitchoverRequest) (leader int, err error) {
	answer, err := mtmpb.NewRoutingClient(c.conn).Switchover(ctx, req)
	return int(answer.GetLeader()), c.explainTyped("switchover", err)
}

// Forward opens the stream for one client session, and returns when the node has accepted it as the leader. ctx ends the stream.
func (c *Conn) Forward(ctx context.Context) (mtmpb.Routing_ForwardClient, error) {
	stream, err := mtmpb.NewRoutingClient(c.conn).Forward(ctx)
	if err == nil {
		_, err = stream.Recv()
	}
	return stream, c.explainTyped("mtm.route", err)
}
