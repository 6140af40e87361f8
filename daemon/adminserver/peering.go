package adminserver

import (
	"context"

	"github.com/jackc/pgx/v5"

	"mtm/admin"
	"mtm/coordinator"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
)

// Peering is what a service needs to have other nodes do a client's work, and to do that of theirs.
type Peering struct {
	Status  func() *coordinator.Status
	Fresh   func(context.Context) error // waits until this node has the acknowledged commits
	Dial    admin.Dialer
	Connect localpg.ConnectFunc
}

// call gives up when the node is no member any more.
func (p Peering) call(ctx context.Context, id mtm.NodeID, do func(context.Context, *admin.Conn) error) error {
	return p.Dial.CallWhile(ctx, id, func() error { return admin.Present(p.Status(), id) }, do)
}

func (p Peering) connectFresh(ctx context.Context, use pgpool.Use) (*pgx.Conn, error) {
	if err := p.Fresh(ctx); err != nil {
		return nil, err
	}
	return p.Connect(ctx, use)
}
