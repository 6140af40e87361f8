package schema

import (
	"context"
	_ "embed"
	"fmt"

	"github.com/jackc/pgx/v5"
)

//go:embed subscriptions.sql
var subscriptionsSQL string

// What an operator is told of FillingSubscriptions.
const (
	SubscriptionsProblem = "subscriptions fill replicated tables on this node only"
	SubscriptionsFix     = "Run DROP SUBSCRIPTION there, and copy its rows to the other nodes with mtmctl verify --repair-from."
)

// FindSubscriptions is FillingSubscriptions for all replicated databases of a node.
type FindSubscriptions func(ctx context.Context, home *pgx.Conn) ([]string, error)

// FillingSubscriptions names those in the database of conn that have a replicated table.
func FillingSubscriptions(ctx context.Context, conn *pgx.Conn) (names []string, err error) {
	err = conn.QueryRow(ctx, `SELECT ARRAY(SELECT format('%I (table %s in database %I)', subname, rel, current_database())
		FROM pg_subscription, mtm.subscribed_table(oid) rel WHERE rel IS NOT NULL ORDER BY 1 LIMIT $1)`, listLimit).Scan(&names)
	if err != nil {
		return nil, fmt.Errorf("find the tables of subscriptions: %w", err)
	}
	return names, nil
}
