package settings

import (
	"context"

	"mtm/admin"
	"mtm/proto/mtmpb"
	"mtm/sql/schema"
)

type writers struct {
	mtmpb.UnimplementedWritersServer
	c *Cluster
}

func (s writers) GetRoute(context.Context, *mtmpb.GetRouteRequest) (*mtmpb.Route, error) {
	now, err := s.c.read()
	if err != nil {
		return nil, admin.Refusal(err)
	}
	return &mtmpb.Route{Leader: now.Route() == schema.RouteLeader}, nil
}

func (s writers) SetRoute(ctx context.Context, req *mtmpb.Route) (*mtmpb.Route, error) {
	seen, err := s.c.read()
	route := schema.RouteLocal
	if req.GetLeader() {
		route = schema.RouteLeader
	}
	if err == nil && seen.Route() != route {
		err = s.c.cfg.RefuseNewRoute(ctx)
	}
	if err == nil {
		err = s.c.Change(ctx, seen, schema.SettingRoute, string(route))
	}
	if err != nil {
		return nil, admin.Refusal(err)
	}
	return req, nil
}
