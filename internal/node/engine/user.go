package engine

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
)

// missingSQL finds users' prepared transactions that no order has ended and that PostgreSQL no longer holds.
const missingSQL = `SELECT p.gid FROM mtm.prepared p
	WHERE p.commits IS NULL AND NOT EXISTS (SELECT FROM pg_catalog.pg_prepared_xacts x WHERE x.gid OPERATOR(pg_catalog.=) p.gid)`

// Users finds the prepared transactions of users that were ended by hand. One goroutine may use it at a time.
type Users struct {
	Incident func(text string)
	reported []string
}

// Check reports each such transaction once.
func (u *Users) Check(ctx context.Context, conn *pgx.Conn) error {
	first, err := missing(ctx, conn)
	if err != nil || len(first) == 0 {
		return err
	}
	// pg_prepared_xacts is newer than the query's snapshot, which may lack an order that has just been carried out.
	again, err := missing(ctx, conn)
	if err != nil {
		return err
	}
	again = slices.DeleteFunc(again, func(name string) bool { return !slices.Contains(first, name) })
	for _, name := range again {
		if !slices.Contains(u.reported, name) {
			u.Incident(fmt.Sprintf("a user's prepared transaction, %s, was committed or rolled back on a direct connection: the other nodes still hold it", name))
		}
	}
	u.reported = again
	return nil
}

func missing(ctx context.Context, conn *pgx.Conn) ([]string, error) {
	rows, _ := conn.Query(ctx, missingSQL) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowTo[string])
}
