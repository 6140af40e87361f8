package admin

import (
	"context"

	"mtm/proto/mtmpb"
)

// ListBackends returns the node's clients, as a role sees them. Nodes call it for each other.
func (c *Conn) ListBackends(ctx context.Context, req *mtmpb.ListBackendsRequest) (*mtmpb.ListBackendsResponse, error) {
	answer, err := mtmpb.NewBackendsClient(c.conn).List(ctx, req)
	return answer, c.explain(err)
}

// EndBackend ends a session of the node, with the rights of a role. Nodes call it for each other.
func (c *Conn) EndBackend(ctx context.Context, req *mtmpb.EndBackendRequest) (*mtmpb.EndBackendResponse, error) {
	answer, err := mtmpb.NewBackendsClient(c.conn).End(ctx, req)
	return answer, c.explain(err)
}
