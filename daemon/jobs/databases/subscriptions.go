package databases

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/sql/schema"
)

// A subscription writes on its own node only. This file finds those of replicated databases.

// subscriptionsLast is for how long a look into the databases counts while pg_subscription stays the same.
const subscriptionsLast = 30 * time.Second

// subscriptionLook is the last of those.
type subscriptionLook struct {
	catalog string
	at      time.Time
	found   []string
}

// Subscriptions names those of this node that fill replicated tables. It connects only to databases that have a subscription.
func (r *Registry) Subscriptions(ctx context.Context, home *pgx.Conn) ([]string, error) {
	var due bool // the schema may not be upgraded yet
	const dueSQL = `SELECT EXISTS (SELECT FROM pg_subscription) AND to_regproc('mtm.subscribed_table') IS NOT NULL`
	if err := home.QueryRow(ctx, dueSQL).Scan(&due); err != nil || !due {
		return nil, err
	}
	look := subscriptionLook{at: time.Now()}
	var ids []int64
	err := home.QueryRow(ctx, `SELECT coalesce(string_agg(concat_ws(' ', s.oid, s.xmin, id), ' '), ''), array_agg(DISTINCT coalesce(id, 0))
		FROM pg_subscription s JOIN pg_database d ON d.oid = subdbid LEFT JOIN mtm.databases ON datoid = subdbid
		WHERE id IS NOT NULL OR datname = current_database()`).Scan(&look.catalog, &ids)
	if err != nil {
		return nil, fmt.Errorf("list the subscriptions: %w", err)
	}
	if last := r.subscribed.Load(); last != nil && last.catalog == look.catalog && time.Since(last.at) < subscriptionsLast {
		return last.found, nil
	}
	for _, id := range ids {
		conn, err := r.Connect(mtm.DatabaseID(id))(ctx, pgpool.Check)
		if err != nil {
			return nil, err
		}
		found, err := schema.FillingSubscriptions(ctx, conn)
		if localpg.CloseNow(conn); err != nil {
			return nil, err
		}
		look.found = append(look.found, found...)
	}
	r.subscribed.Store(&look)
	return look.found, nil
}

// subscriptionsOf names all that a database has on this node.
func subscriptionsOf(ctx context.Context, home *pgx.Conn, database string) (names []string, err error) {
	err = home.QueryRow(ctx, `SELECT ARRAY(SELECT quote_ident(subname) FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
		WHERE datname = $1 ORDER BY 1)`, database).Scan(&names)
	return names, err
}

// checkUnsubscribed refuses to drop a database that PostgreSQL would not remove.
func (a *arrangement) checkUnsubscribed(ctx context.Context, database string) error {
	if a.order.Verb != schema.DropDatabase || a.insists {
		return nil
	}
	names, err := subscriptionsOf(ctx, a.conn, database)
	if len(names) == 0 {
		return err
	}
	e := failure("55006", "database %s is being used by logical replication subscription", database)
	e.Detail, e.Hint = fmt.Sprintf("Node %d has %s.", a.cfg.NodeID, schema.ListNames(names)), "Run DROP SUBSCRIPTION on that node."
	return e
}
