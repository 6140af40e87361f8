package admin

import (
	"context"

	"mtm/proto/mtmpb"
)

// DrainState tells how far the node is drained.
func (c *Conn) DrainState(ctx context.Context) (*mtmpb.DrainState, error) {
	state, err := mtmpb.NewDrainClient(c.conn).GetDrain(ctx, &mtmpb.GetDrainRequest{})
	return state, c.explain(err)
}

// StartDrain has the node begin a drain, which goes on without the caller. A refusal is a state with an obstacle and no stage.
func (c *Conn) StartDrain(ctx context.Context, req *mtmpb.StartDrainRequest) (*mtmpb.DrainState, error) {
	state, err := mtmpb.NewDrainClient(c.conn).StartDrain(ctx, req)
	return state, c.explain(err)
}

// UndoDrain has the node take sessions again, and rejoin if it has left. It does not wait for that.
func (c *Conn) UndoDrain(ctx context.Context) (*mtmpb.DrainState, error) {
	state, err := mtmpb.NewDrainClient(c.conn).UndoDrain(ctx, &mtmpb.UndoDrainRequest{})
	return state, c.explain(err)
}
