package admin

import (
	"context"

	"mtm/proto/mtmpb"
	"mtm/sql/schema"
)

// Route reads the setting route on the node.
func (c *Conn) Route(ctx context.Context) (schema.Route, error) {
	r, err := mtmpb.NewWritersClient(c.conn).GetRoute(ctx, &mtmpb.GetRouteRequest{})
	if r.GetLeader() {
		return schema.RouteLeader, nil
	}
	return schema.RouteLocal, c.explain(err)
}

// SetRoute has the node change the setting route on all nodes.
func (c *Conn) SetRoute(ctx context.Context, route schema.Route) error {
	_, err := mtmpb.NewWritersClient(c.conn).SetRoute(ctx, &mtmpb.Route{Leader: route == schema.RouteLeader})
	return c.explain(err)
}
