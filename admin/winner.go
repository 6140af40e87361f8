package admin

import (
	"context"

	"mtm/internal/mtm"
	"mtm/proto"
	"mtm/proto/mtmpb"
)

// AwaitWinner returns when w, a session's transaction on the called node, has ended. Errors are as those of Call.
func (c *Conn) AwaitWinner(ctx context.Context, w mtm.Winner) error {
	_, err := mtmpb.NewWinnersClient(c.conn).Await(ctx, proto.EncodeWinner(&w))
	return c.explain(err)
}
