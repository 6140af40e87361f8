package admin

import (
	"context"

	"mtm"
	"mtm/proto"
	"mtm/proto/mtmpb"
)

// AwaitWinner returns when w, a session's transaction on the called node, has ended. Errors are as those of Call.
func (c *Conn) AwaitWinner(ctx context.Context, w mtm.Winner) error {
	if _, err := mtmpb.NewWinnersClient(c.conn).Await(ctx, proto.EncodeWinner(&w)); err != nil {
		return c.explain("Await", err)
	}
	return nil
}
