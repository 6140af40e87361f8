package admin

import (
	"context"

	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// ShareRows asks the node to hold the rows of its locking statements in the lock manager.
func (c *Conn) ShareRows(ctx context.Context) error {
	_, err := mtmpb.NewRowLocksClient(c.conn).ShareRows(ctx, &mtmpb.ShareRowsRequest{})
	return c.explain(err)
}

// HeldRows lists the rows of the table of like that the node's sessions hold against its mode.
func (c *Conn) HeldRows(ctx context.Context, like mtm.LockedRow) (rows []mtm.RowID, err error) {
	answer, err := mtmpb.NewRowLocksClient(c.conn).HeldRows(ctx, &mtmpb.HeldRowsRequest{
		Database: uint64(like.Key.Database), Schema: []byte(like.Key.Table.Schema), Table: []byte(like.Key.Table.Name), Mode: uint32(like.Mode),
	})
	for _, row := range answer.GetRows() {
		rows = append(rows, mtm.RowID(row))
	}
	return rows, c.explain(err)
}

// Precede has the node's locking statements wait before they take rows of the table of key, until ctx ends.
func (c *Conn) Precede(ctx context.Context, by mtm.LockOwner, key mtm.LockKey) error {
	_, err := mtmpb.NewRowLocksClient(c.conn).Precede(ctx, &mtmpb.PrecedeRequest{
		Database: uint64(key.Database), Schema: []byte(key.Table.Schema), Table: []byte(key.Table.Name), Node: uint32(by.Node), Pid: by.PID,
	})
	return c.explain(err)
}
