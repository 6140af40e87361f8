package admin

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm/proto/mtmpb"
)

// ErrTooOld is wrapped by the error of a typed call that the node's release does not have.
var ErrTooOld = errors.New("its mtmd is too old: upgrade it")

// explainTyped is explain for a call that older releases lack.
func (c *Conn) explainTyped(method string, err error) error {
	switch status.Code(err) {
	case codes.OK:
		return nil
	case codes.Unimplemented:
		return fmt.Errorf("the node at %s does not support %s: %w", c.peer, method, ErrTooOld)
	}
	return c.explain(method, err)
}

// ClusterLocks reads the setting cluster_locks on the node.
func (c *Conn) ClusterLocks(ctx context.Context) (bool, error) {
	s, err := mtmpb.NewSettingsClient(c.conn).GetSettings(ctx, &mtmpb.GetSettingsRequest{})
	return s.GetClusterLocks(), c.explainTyped("cluster settings", err)
}

// SetClusterLocks has the node change the setting cluster_locks on all nodes.
func (c *Conn) SetClusterLocks(ctx context.Context, on bool) error {
	_, err := mtmpb.NewSettingsClient(c.conn).SetClusterLocks(ctx, &mtmpb.SetClusterLocksRequest{On: on})
	return c.explainTyped("cluster settings", err)
}
