package admin

import (
	"context"

	"mtm/proto/mtmpb"
)

// HandOverHeads asks a node for the first values of sequences.
func HandOverHeads(ctx context.Context, c *Conn, request *mtmpb.HeadsRequest) (*mtmpb.HeadsAnswer, error) {
	return mtmpb.NewCallsClient(c.conn).HandOverHeads(ctx, request)
}

// ReadReturned asks a node how far it has counted in sequences.
func ReadReturned(ctx context.Context, c *Conn, request *mtmpb.HeadsRequest) (*mtmpb.ReturnedValues, error) {
	return mtmpb.NewCallsClient(c.conn).ReadReturned(ctx, request)
}
