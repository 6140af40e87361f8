package engine

import (
	"context"

	"mtm/internal/mtm"
)

// This file handles commits on a node whose replication slot is missing, so that it cannot decode its clients' writes. Such a node permits only
// "orders": a user's COMMIT PREPARED or ROLLBACK PREPARED, which mtmd can replicate without decoding. They must work, because PostgreSQL creates no
// new slot while a transaction is prepared.

var errNoSlot = mtm.NotOnline(mtm.StatusRecovery, "It has no replication slot, and takes no writes until PostgreSQL has made one. "+
	"That requires all open and prepared transactions to end; COMMIT PREPARED and ROLLBACK PREPARED work.")

// PermitOrder implements gateway.Commits.
func (g *gate) PermitOrder(ctx context.Context, age uint64, o mtm.Order) (mtm.GID, error) {
	return g.permitIn(ctx, mtm.HomeDatabase, age, &o)
}

// PermitOrder implements gateway.Commits.
func (c commitsIn) PermitOrder(ctx context.Context, age uint64, o mtm.Order) (mtm.GID, error) {
	return c.permit(ctx, age, &o)
}

// uncaptured returns the user's COMMIT or ROLLBACK PREPARED that mtmd's own transaction gid carries to the other nodes, if gid began to commit while
// this node had no replication slot, and nil otherwise. Without a slot gid cannot be decoded, so the caller builds its changes from that command.
func (g *gate) uncaptured(gid mtm.GID) *mtm.Order {
	g.mu.Lock()
	defer g.mu.Unlock()
	if c := g.waiting[gid]; c != nil {
		return c.order
	}
	return nil
}
