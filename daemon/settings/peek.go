package settings

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// Peek lends the cache's session, in the home database, to a query that takes no lock. A read of the settings waits for it.
func (c *Cluster) Peek(ctx context.Context, query func(*pgx.Conn) error) error {
	return c.pg.Use(ctx, query)
}
