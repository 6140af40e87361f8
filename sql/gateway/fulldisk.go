package gateway

import (
	"context"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/session"
)

// diskFull returns the error for statements that add rows, or nil if no disk of the node is full.
func (d *driver) diskFull() *mtm.Error { return d.db.conf.Commits.DiskFull() }

// admitOnFullDisk refuses a request that would take space, unless it is an administrator's, and makes room for one that may run.
func (d *driver) admitOnFullDisk(ctx context.Context, c session.Admit) *mtm.Error {
	if c.Space == plan.KeepsSpace {
		return nil
	}
	if c.Space == plan.TakesSpace && !d.features.admin.Load() {
		return d.diskFull()
	}
	d.db.conf.Commits.AwaitRoom(ctx, c.Write)
	return nil
}
