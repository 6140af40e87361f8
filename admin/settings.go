package admin

import (
	"context"

	"mtm/proto/mtmpb"
)

// ClusterLocks reads the setting cluster_locks on the node.
func (c *Conn) ClusterLocks(ctx context.Context) (bool, error) {
	s, err := mtmpb.NewSettingsClient(c.conn).GetSettings(ctx, &mtmpb.GetSettingsRequest{})
	return s.GetClusterLocks(), c.explain(err)
}

// SetClusterLocks has the node change the setting cluster_locks on all nodes.
func (c *Conn) SetClusterLocks(ctx context.Context, on bool) error {
	_, err := mtmpb.NewSettingsClient(c.conn).SetClusterLocks(ctx, &mtmpb.SetClusterLocksRequest{On: on})
	return c.explain(err)
}
