package admin

import (
	"context"

	"mtm/proto/mtmpb"
)

// ShareRows asks the node to hold the rows of its locking statements in the lock manager.
func (c *Conn) ShareRows(ctx context.Context) error {
	_, err := mtmpb.NewRowLocksClient(c.conn).ShareRows(ctx, &mtmpb.ShareRowsRequest{})
	return c.explainTyped("row locks across nodes", err)
}
