package settings

import (
	"context"

	"google.golang.org/grpc"

	"mtm/admin"
	"mtm/proto/mtmpb"
	"mtm/sql/schema"
)

// Register adds the gRPC services Settings and Writers to s.
func (c *Cluster) Register(s grpc.ServiceRegistrar) {
	mtmpb.RegisterSettingsServer(s, service{c: c})
	mtmpb.RegisterWritersServer(s, writers{c: c})
}

type service struct {
	mtmpb.UnimplementedSettingsServer
	c *Cluster
}

func (s service) GetSettings(context.Context, *mtmpb.GetSettingsRequest) (*mtmpb.ClusterSettings, error) {
	now, err := s.c.read()
	if err != nil {
		return nil, admin.Refusal(err)
	}
	return &mtmpb.ClusterSettings{ClusterLocks: now.ClusterLocks()}, nil
}

func (s service) SetClusterLocks(ctx context.Context, req *mtmpb.SetClusterLocksRequest) (*mtmpb.ClusterSettings, error) {
	if err := s.c.setClusterLocks(ctx, req.GetOn()); err != nil {
		return nil, admin.Refusal(err)
	}
	return &mtmpb.ClusterSettings{ClusterLocks: req.GetOn()}, nil
}

// setClusterLocks commits even a value that this node has already: its copy may be behind.
func (c *Cluster) setClusterLocks(ctx context.Context, on bool) error {
	seen, err := c.read()
	if err != nil {
		return err
	}
	value := "off"
	if on {
		value = "on"
	}
	return c.Change(ctx, seen, schema.SettingClusterLocks, value)
}
